package machines

import (
	"cmp"
	"time"

	"golang.org/x/mod/semver"
)

// A Release names a build of filch, as "filch version -o json" does.
type Release struct {
	Version  string `json:"version"`
	Revision string `json:"revision"`
	Time     string `json:"time"`
}

// Compare returns -1 if r is older than s, +1 if it is newer, and otherwise 0. known is false if the two cannot be
// compared. An untagged build is ordered by the time of its revision, which is either part of its version or only in
// Time.
func (r Release) Compare(s Release) (order int, known bool) {
	if r == s && r.Revision != "" {
		return 0, true
	}
	if semver.IsValid(r.Version) && semver.IsValid(s.Version) {
		return semver.Compare(r.Version, s.Version), true
	}
	mine, err := time.Parse(time.RFC3339, r.Time)
	other, bad := time.Parse(time.RFC3339, s.Time)
	if err != nil || bad != nil {
		return 0, false
	}
	return mine.Compare(other), true
}

// String returns the version of the release or, if it has no valid version, its abbreviated revision.
func (r Release) String() string {
	if semver.IsValid(r.Version) || r.Revision == "" {
		return cmp.Or(r.Version, "unknown")
	}
	return r.Revision[:min(12, len(r.Revision))]
}
