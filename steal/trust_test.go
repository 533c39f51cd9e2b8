package steal

import (
	"testing"
	"testing/synctest"

	"github.com/filchsched/filch/steal/core"
	"github.com/filchsched/filch/steal/wire"
)

// noPeers is a Network on which nothing arrives, and which must not be dialled.
type noPeers struct{ Network }

func (noPeers) Handle(string, func(core.PeerID, Stream)) {}

// TestARestrictedMemberCannotTouchOtherTasksData: the driver caches descriptions and outputs before the core has judged the
// messages that bring them.
func TestARestrictedMemberCannotTouchOtherTasksData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, err := New(Config{Core: core.Config{ID: "server", Incarnation: 1}, Network: noPeers{}})
		if err != nil {
			t.Fatal(err)
		}
		d.SetTrust(core.Trust{HasList: true, Trusted: []core.PeerID{"home", "server"}})
		go d.Run(t.Context())
		piece := core.Piece{Job: core.JobID{Home: "home", Seq: 1}, Span: core.Span{Hi: 1}}
		key := outputKey{job: piece.Job}
		d.outputs.put(key, Output{Name: 1, Data: Memory([]byte("genuine"))})

		d.bodies.putHeader(bodyKey{"camera", piece.Job}, []byte("forged"))
		d.bodies.put(bodyKey{"camera", piece.Job}, 0, [][]byte{[]byte("forged")})
		if _, _, ok := d.bodies.getFromAnyPeer(piece.Job, piece.Span, d.trust.Load()); ok {
			t.Error("trust: the camera's command would be passed on as a task of the home node")
		}
		d.callInLoop(t.Context(), "", func(l *loop) {
			l.receiveFrame(core.Received{From: "camera", Frame: core.Frame{Msg: core.Grant{Parts: []core.Part{{Piece: piece}}}}})
			if l.grantorOf(piece) == "camera" {
				t.Error("trust: the camera would be asked for the command of the home node's task")
			}
			l.receiveFrame(core.Received{From: "camera", Frame: core.Frame{Msg: core.Recorded{Pieces: []core.Piece{piece}}}})
			l.pendingFetches = []*pendingFetch{{id: 1, from: "home"}}
			l.finishFetch("camera", 1, "forged")
			if len(l.pendingFetches) == 0 {
				t.Error("trust: the camera has failed a fetch from the home node")
			}
		})
		server := &dataServer{driver: d, from: "camera", mailboxQuota: newMailboxQuota()}
		server.completeOutputs = []completeOutput{{key, Output{Name: 2, Data: Memory([]byte("forged"))}}}
		report := core.Frame{Data: true, Epoch: 1, Msg: core.Report{Outcomes: []core.Outcome{{Piece: piece}}}}
		if err := server.handleReport(&wire.Frame{Frame: report, Outputs: 1}, 1); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if outputs := d.outputs.take(key); len(outputs) != 1 || outputs[0].Name != 1 {
			t.Errorf("trust: the camera has changed the outputs of another node's task to %+v", outputs)
		}
	})
}
