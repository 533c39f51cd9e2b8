//go:build system && nightly

package nodetest_test

import (
	"sync"
	"testing"
	"time"

	"github.com/filchsched/filch/node"
)

// These tests run in virtual time. synctest.Test also fails if a goroutine is left when the nodes have shut down.

// throughOutage films 50 seconds of an outage, checks that the peer is used before and after it, and returns the frames
// of the outage.
func throughOutage(t *testing.T, g *gateway, o outage, call caller) film {
	before := g.film(3*time.Second, call)
	bad := g.during(o, 50*time.Second, call)
	var after film
	if o.end != nil {
		after = g.film(32*time.Second, call)
	}
	g.frames.Wait()
	t.Log("outage:", bad)
	if before.timeUntil("n1") > 2*time.Second {
		t.Errorf("the healthy peer is not used: %v", before)
	}
	if o.end == nil {
		return bad
	}
	back := after.timeUntil("n1")
	t.Logf("the peer is back after %v: %v", back, after)
	if back > 30*time.Second {
		t.Errorf("the peer has recovered, but does not get 80 %% of the frames within 30 s: %v", after)
	}
	return bad
}

// TestOffloadSurvivesOutagesOfThePeer checks that a peer which hangs, dies, is cut off or flaps fails no call while the
// caller has spare cores, and that no call takes more than three times the local time. At 20 calls a second, the peer
// is in use again within 30 s of its recovery.
func TestOffloadSurvivesOutagesOfThePeer(t *testing.T) {
	for _, o := range outages {
		t.Run(o.name, func(t *testing.T) {
			withGateway(t, 2, func(t *testing.T, g *gateway) {
				bad := throughOutage(t, g, o, g.offloading(detectFaces, 0))
				if bad.failed() > 0 || bad.quantile(1) > 3*localTime {
					t.Errorf("frames failed or took more than three times the local time: %v", bad)
				}
				if bad.duplicated() > len(bad)/20 {
					t.Errorf("more than 5 %% of the frames were duplicated: %v", bad)
				}
			})
		})
	}
}

// TestDecideAvoidsAPeerDuringOutages checks that a program which uses Decide with a timeout loses at most 20 of 1,000
// calls during an outage of a peer.
func TestDecideAvoidsAPeerDuringOutages(t *testing.T) {
	for _, o := range outages {
		t.Run(o.name, func(t *testing.T) {
			withGateway(t, 2, func(t *testing.T, g *gateway) {
				if bad := throughOutage(t, g, o, g.deciding()); bad.failed() > 20 {
					t.Errorf("more than 20 frames were lost: %v", bad)
				}
			})
		})
	}
}

// TestReportAloneTeachesTimeouts covers a program that dispatches its calls itself, so that filch sees only the reports.
func TestReportAloneTeachesTimeouts(t *testing.T) {
	withGateway(t, 2, func(t *testing.T, g *gateway) {
		n := g.Node(0)
		call := func(f frame, s *shot) {
			began := time.Now()
			d, _ := detectFaces.Decide(t.Context(), n, f)
			s.node, s.err = detectFaces.Call(t.Context(), n, f, node.At(d.Target), node.Timeout(500*time.Millisecond))
			n.Report(d, time.Since(began), s.err)
		}
		if bad := throughOutage(t, g, outages[0], call); bad.failed() > 20 {
			t.Errorf("more than 20 frames were lost: %v", bad)
		}
	})
}

// TestOffloadCostsNothingWithAHealthyPeer checks that Offload adds no delay while the peer is healthy.
func TestOffloadCostsNothingWithAHealthyPeer(t *testing.T) {
	withGateway(t, 2, func(t *testing.T, g *gateway) {
		g.noise = 0
		g.film(2*time.Second, g.offloading(detectFaces, 0))
		decided, offloaded := g.film(5*time.Second, g.deciding()), g.film(5*time.Second, g.offloading(detectFaces, 0))
		g.noise = 0.4
		noisy := g.film(20*time.Second, g.offloading(detectFaces, 0))
		g.frames.Wait()
		t.Logf("\nDecide:  %v\nOffload: %v\nnoisy:   %v", decided, offloaded, noisy)
		if offloaded.quantile(0.5) > decided.quantile(0.5) || offloaded.share("n1") < 1 || offloaded.duplicated() > 0 {
			t.Errorf("with Offload: %v; with Decide: %v", offloaded, decided)
		}
		if noisy.duplicated() > len(noisy)/20 || noisy.share("n1") < 0.8 {
			t.Errorf("with run times that vary by half: %v", noisy)
		}
	})
}

// TestOffloadKeepsFunctionsAndCallersApart hangs one function on a peer that two nodes call. The other function goes on
// using that peer, and both callers move the first function to the second peer.
func TestOffloadKeepsFunctionsAndCallersApart(t *testing.T) {
	eightCores := func(_ int, c *node.Config) { c.Workers = 8 }
	withGateway(t, 4, func(t *testing.T, g *gateway) {
		for _, f := range []node.Func[frame, string]{detectFaces, detectCars} {
			g.setTime(f, 2, 60*time.Millisecond)
			g.setTime(f, 3, localTime)
		}
		callers := []caller{g.offloading(detectFaces, 0), g.offloading(detectFaces, 3), g.offloading(detectCars, 0)}
		all := func(length time.Duration) []film {
			films := make([]film, len(callers))
			var cameras sync.WaitGroup
			for k, call := range callers {
				cameras.Go(func() { films[k] = g.film(length, call) })
			}
			cameras.Wait()
			g.frames.Wait()
			return films
		}
		for i := range 4 { // every caller measures every node
			at := node.At(g.Node(i).ID())
			for _, call := range []caller{g.offloading(detectFaces, 0, at), g.offloading(detectFaces, 3, at), g.offloading(detectCars, 0, at)} {
				g.film(500*time.Millisecond, call)
			}
		}
		all(2 * time.Second)
		g.setTime(detectFaces, 1, forever)
		for k, f := range all(5 * time.Second) {
			if want := []string{"n2", "n2", "n1"}[k]; f.share(want) < 0.8 || f.failed() > 0 || f.quantile(1) > 3*localTime {
				t.Errorf("caller %d: %.0f %% on %s: %v", k, 100*f.share(want), want, f)
			}
		}
	}, eightCores)
}

// TestEveryPeerStartsADirectedCallAtOnce uses a cluster in which some peers leave no standing offer at the caller.
func TestEveryPeerStartsADirectedCallAtOnce(t *testing.T) {
	withGateway(t, 4, func(t *testing.T, g *gateway) {
		g.noise = 0
		for _, peer := range []string{"n1", "n2", "n3"} {
			f := g.film(time.Second, g.offloading(detectFaces, 0, node.At(peer)))
			if g.frames.Wait(); f[5:].quantile(1) > peerTime+10*time.Millisecond {
				t.Errorf("calls wait for %s: %v", peer, f[5:])
			}
		}
	})
}

// TestOffloadObeysConstraints hangs the best allowed node. Backups and probes must stay on the allowed nodes, although
// the caller's own node is idle and another node is faster.
func TestOffloadObeysConstraints(t *testing.T) {
	zones := func(i int, c *node.Config) { c.Labels = map[string]string{"zone": []string{"us", "eu", "eu", "us"}[i]} }
	for name, option := range map[string]node.CallOption{
		"Zones": node.Zones("eu"), "At": node.At("n1", "n2"), "Avoid": node.Avoid("n0", "n3"), "Require": node.Require("zone=eu"),
	} {
		t.Run(name, func(t *testing.T) {
			withGateway(t, 4, func(t *testing.T, g *gateway) {
				g.setTime(detectFaces, 2, 70*time.Millisecond)
				g.setTime(detectFaces, 3, time.Millisecond)
				call := g.offloading(detectFaces, 0, option)
				g.film(2*time.Second, call)
				bad := g.during(outages[0], 3*time.Second, call)
				g.frames.Wait()
				if bad.failed() > 0 || bad.duplicated() == 0 || bad.quantile(1) > 5*localTime {
					t.Error(bad)
				}
				for _, i := range []int{0, 3} {
					if runs := g.detector(detectFaces, i).runs.Load(); runs > 0 {
						t.Errorf("the function ran %d times on n%d, which is not allowed", runs, i)
					}
				}
			}, zones)
		})
	}
}

// TestOffloadReachesTheLocalNodeWhenAllPeersHang uses peers that are so much faster that the first backup goes to one of
// them.
func TestOffloadReachesTheLocalNodeWhenAllPeersHang(t *testing.T) {
	withGateway(t, 4, func(t *testing.T, g *gateway) {
		call := g.offloading(detectFaces, 0)
		for i := 1; i < 4; i++ {
			g.setTime(detectFaces, i, 5*time.Millisecond)
			g.film(time.Second, g.offloading(detectFaces, 0, node.At(g.Node(0).ID(), g.Node(i).ID())))
		}
		g.Cut(0)
		bad := g.film(3*time.Second, call)
		g.frames.Wait()
		if bad.failed() > 0 || bad.quantile(1) > 3*localTime {
			t.Error(bad)
		}
	})
}

// TestOffloadSpreadsABurst submits more calls than there are cores.
func TestOffloadSpreadsABurst(t *testing.T) {
	withGateway(t, 2, func(t *testing.T, g *gateway) {
		call := g.offloading(detectFaces, 0)
		g.film(time.Second, g.offloading(detectFaces, 0, node.Local()))
		g.film(2*time.Second, call)
		g.frames.Wait()
		shots := g.burst(160, 1, call)
		t.Log(shots)
		const ideal = 2 * time.Second // the five cores process 80 frames a second
		if shots.failed() > 0 || shots.quantile(1) > ideal*5/4 {
			t.Errorf("%v; ideally they take %v", shots, ideal)
		}
	})
}
