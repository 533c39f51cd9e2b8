package api

import (
	"cmp"
	"context"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/filchsched/filch/internal/control"
	"github.com/filchsched/filch/internal/job/apiview"
	"github.com/filchsched/filch/node/doctor"
	"github.com/filchsched/filch/node/internal/network"
)

// CheckReady returns an error if the node cannot answer requests yet.
func (a *Backend) CheckReady() error {
	if a.members.IsReady() {
		return nil
	}
	return &control.Error{Status: http.StatusServiceUnavailable, Message: "the node is not ready yet", Reason: control.ReasonBusy, Hint: "try again in a moment"}
}

// Node implements control.Backend.
func (a *Backend) Node(context.Context) (control.Node, error) {
	if err := a.CheckReady(); err != nil {
		return control.Node{}, err
	}
	v := control.Node{
		ID: a.parts.ID, Name: a.node.Name,
		Ready: a.members.IsReady(), Joined: a.node.Joined(), Leaving: a.node.IsLeaving(),
		Listen: []string{}, Addrs: []string{}, Labels: apiview.NonNilMap(a.node.Labels),
		Workers: a.node.Cores(), MemoryBytes: a.node.Memory, Kinds: apiview.NonNilList(a.node.TaskKinds()), WebAssembly: true, Has: apiview.NonNilList(a.node.Has()),
		Incarnation: a.parts.Incarnation, DataDir: a.parts.Dir, PID: os.Getpid(), Version: a.node.Version,
		Started: apiview.ToCurrentClock(a.node.Started), Socket: a.node.Socket, MDNS: a.node.MDNS, Problems: a.node.Problems.List(),
		DrainTimeoutSeconds: a.node.DrainTimeout.Seconds(),
	}
	if a.node.AcceptsCommands {
		v.RunsAs, v.OffersRoot, v.InheritsRunAsSubmitter = a.node.RunsAs(), a.node.OffersRoot, a.node.InheritsRunAsSubmitter
		v.RunsAsPerson = a.node.RunsAsPerson()
	}
	if why := a.parts.Table.Full(); why != "" {
		v.Problems = append(v.Problems, "submitted jobs: no tasks can start: "+why+"; free up space on the disk that holds "+a.parts.Dir)
	}
	if a.parts.IsCordoned() {
		v.Problems = append(v.Problems, "cordoned: this node starts no new tasks; run \"filch uncordon\" to resume")
	}
	if a.parts.Replicas != nil {
		if p := a.parts.Replicas.Waiting(); p != "" {
			v.Problems = append(v.Problems, "job replicas: "+p)
		}
	}
	if p := a.lostJobsProblem(); p != "" {
		v.Problems = append(v.Problems, p)
	}
	if p := a.BacklogProblem(); p != "" {
		v.Problems = append(v.Problems, p)
	}
	v.Problems = append(v.Problems, a.parts.Files.Problems()...)
	v.Problems = append(v.Problems, a.parts.Transfers.Keeper.Problems()...)
	v.Problems = append(v.Problems, a.parts.Transfers.SetAside.Problems()...)
	if a.parts.Network != nil {
		v.Cluster = a.parts.Network.Keyring().Cluster().ID()
		v.Problems = append(v.Problems, a.parts.Network.ConnectivityProblems()...)
		addrs := a.parts.Network.Wire.Addrs()
		v.Addrs = apiview.NonNilList(network.AnnouncedAddrs(addrs))
		v.Listen = control.HostPorts(v.Addrs)
	}
	return v, nil
}

// Members implements control.Backend.
func (a *Backend) Members(ctx context.Context) ([]control.Member, error) {
	members := a.members.Named(ctx)
	if len(members) > 0 { // the node is ready
		a.parts.Recorder.AddGauges(members)
		if i := slices.IndexFunc(members, func(m control.Member) bool { return m.Self }); i >= 0 {
			members[i].Cordoned = a.parts.IsCordoned() // gossip learns of a change up to a second later
		}
		if a.parts.Roster != nil {
			a.parts.Roster.MarkRemoved(members)
		}
	}
	return members, a.CheckReady()
}

// Leave implements control.Backend. It announces the departure before it stops the node, so the node has left the
// cluster when the caller gets the response.
func (a *Backend) Leave(_ context.Context, within time.Duration) error {
	if err := a.CheckReady(); err != nil {
		return err
	}
	a.node.ShutDownGracefully(cmp.Or(within, a.node.DrainTimeout)) // ignores the request's context, because leaving cannot be undone
	a.node.RequestStop()
	return nil
}

// JoinString implements control.Backend.
func (a *Backend) JoinString(context.Context) (control.JoinString, error) {
	if err := a.CheckReady(); err != nil {
		return control.JoinString{}, err
	}
	if a.parts.Network == nil {
		return control.JoinString{}, &control.Error{
			Status: http.StatusConflict, Message: "this node runs standalone, so other nodes cannot join it",
			Reason: control.ReasonSolo, Hint: "restart it without --solo",
		}
	}
	return a.parts.Network.JoinString(), nil
}

// TryLimits implements control.JobBackend.
func (a *Backend) TryLimits(ctx context.Context) control.Limits { return doctor.TryLimits(ctx) }

// Metrics implements control.Backend. Each call creates its own registry, so that several nodes in one process share no
// state. That takes microseconds, which is little compared to a scrape.
func (a *Backend) Metrics() http.Handler {
	if err := a.CheckReady(); err != nil {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		})
	}
	r := prometheus.NewRegistry()
	//lint:ignore SA1019 package collectors, which has the same two, compiles regular expressions whenever filch starts
	r.MustRegister(prometheus.NewGoCollector(), prometheus.NewProcessCollector(prometheus.ProcessCollectorOpts{}), a.node.Collector)
	return promhttp.HandlerFor(r, promhttp.HandlerOpts{})
}

// Decide implements control.Backend.
func (a *Backend) Decide(ctx context.Context, q control.Deciding) (control.Decision, error) {
	if err := a.CheckReady(); err != nil {
		return control.Decision{}, err
	}
	return a.node.Decide(ctx, q)
}
