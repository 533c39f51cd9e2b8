package task

import "strings"

// clusterWidePrefix is the prefix of resources that are shared by the whole cluster, such as cluster:licence. One node
// declares such a resource and accounts for its use on all nodes.
const clusterWidePrefix = "cluster:"

// IsClusterWide reports whether a resource belongs to the whole cluster.
func IsClusterWide(name string) bool { return strings.HasPrefix(name, clusterWidePrefix) }

// ClusterWide returns the needs of r that belong to the whole cluster.
func (r *Resources) ClusterWide() (all []Need) {
	for _, n := range r.Named {
		if IsClusterWide(n.Name) {
			all = append(all, n)
		}
	}
	return all
}

// HasAll reports whether the supplies in has cover every need in needs.
func HasAll(has []Supply, needs []Need) bool {
	for _, n := range needs {
		found := false
		for _, s := range has {
			found = found || s.Name == n.Name && s.Amount >= n.Amount
		}
		if !found {
			return false
		}
	}
	return true
}
