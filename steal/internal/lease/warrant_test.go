package lease

import (
	"testing"

	"github.com/filchsched/filch/steal/internal/proto"
)

func TestDigestDoesNotDependOnSplits(t *testing.T) {
	j := proto.JobID{Home: "home", Seq: 1 << 32}
	a := proto.Attempt{Incarnation: 1, N: 7}
	whole := pieceChecksum(proto.Piece{Job: j, Span: proto.Span{Lo: 0, Hi: 10}, Attempt: a})
	if parts := pieceChecksum(proto.Piece{Job: j, Span: proto.Span{Lo: 3, Hi: 10}, Attempt: a}) + pieceChecksum(proto.Piece{Job: j, Span: proto.Span{Lo: 0, Hi: 1}, Attempt: a}) + pieceChecksum(proto.Piece{Job: j, Span: proto.Span{Lo: 1, Hi: 3}, Attempt: a}); parts != whole {
		t.Error("the parts make another sum than the whole")
	}
	if pieceChecksum(proto.Piece{Job: j, Span: proto.Span{Lo: 0, Hi: 10}, Attempt: proto.Attempt{Incarnation: 1, N: 8}}) == whole || pieceChecksum(proto.Piece{Job: j, Span: proto.Span{Lo: 0, Hi: 9}, Attempt: a}) == whole {
		t.Error("another attempt or span has the same digest")
	}
}

func TestWarrantsAreOfOneIntervalAttemptAndHolder(t *testing.T) {
	ledger := New(proto.NewStep(proto.Config{ID: "home", Incarnation: 1, Key: [32]byte{1}}, 0), nil)
	j, a := proto.JobID{Home: "home", Seq: 1 << 32}, proto.Attempt{Incarnation: 1, N: 1}
	w := ledger.issueWarrant(j, proto.Span{Lo: 10, Hi: 20}, a, "thief")
	if !ledger.verifyWarrant(proto.Piece{Job: j, Span: proto.Span{Lo: 12, Hi: 13}, Attempt: a}, &w) {
		t.Error("a part of what was granted is refused")
	}
	for what, p := range map[string]proto.Piece{"outside": {Job: j, Span: proto.Span{Lo: 9, Hi: 11}, Attempt: a}, "another attempt": {Job: j, Span: proto.Span{Lo: 12, Hi: 13}, Attempt: proto.Attempt{Incarnation: 1, N: 2}}, "another job": {Job: proto.JobID{Home: "home", Seq: 2 << 32}, Span: proto.Span{Lo: 12, Hi: 13}, Attempt: a}} {
		if ledger.verifyWarrant(p, &w) {
			t.Errorf("%s is taken", what)
		}
	}
	for what, change := range map[string]func(*proto.Warrant){"a wider interval": func(w *proto.Warrant) { w.Hi = 30 }, "another holder": func(w *proto.Warrant) { w.Holder = "x" }} {
		forged := w
		change(&forged)
		if ledger.verifyWarrant(proto.Piece{Job: j, Span: proto.Span{Lo: 12, Hi: 13}, Attempt: a}, &forged) {
			t.Errorf("%s is taken", what)
		}
	}
}
