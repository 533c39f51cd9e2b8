package gossip

import (
	"encoding/binary"
	"hash/crc32"
	"testing"
	"time"

	"github.com/filchsched/filch/gossip/core"
)

// failureReport returns memberlist's message in which one node declares another dead.
func failureReport(reporter, member *simNode, incarnation uint64) []byte {
	return []byte("\x05\x83" + number("Incarnation", incarnation) +
		text("Node", member.identity.ID().String()) + text("From", reporter.identity.ID().String()))
}

func inCompound(message []byte) []byte {
	return append(binary.BigEndian.AppendUint16([]byte{7, 1}, uint16(len(message))), message...)
}

func withChecksum(packet []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{12}, crc32.ChecksumIEEE(packet)), packet...)
}

// TestALiveMemberMayRefuteAFailureReport sends false reports in each form of packet, and then a true report.
func TestALiveMemberMayRefuteAFailureReport(t *testing.T) {
	inBubble(t, 11, 5, func(w *world) {
		w.burst()
		w.await(time.Minute, "complete views", (*simNode).complete)
		reporter, member := w.nodes[0], w.nodes[1]
		for i, packet := range [][]byte{
			failureReport(reporter, member, beyond),
			inCompound(failureReport(reporter, member, beyond+10)),
			withChecksum(failureReport(reporter, member, beyond+20)),
			withChecksum(inCompound(failureReport(reporter, member, beyond+30))),
		} {
			w.tell(packet)
			w.tell(packet) // gossip repeats every message
			time.Sleep(5 * time.Second)
			for _, n := range w.nodes {
				if n.cluster.Stats().Failures != 0 || n.view(core.Alive) != len(w.nodes) {
					t.Errorf("node %d believed report %d: %s", n.i, i, n.picture())
					return
				}
			}
		}
		member.crash()
		w.tell(failureReport(reporter, member, beyond+40))
		w.detect(member.identity.ID(), core.Failed, 2500*time.Millisecond)
	})
}
