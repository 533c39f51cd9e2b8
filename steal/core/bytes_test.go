package core_test

import (
	"slices"
	"testing"
	"time"

	"github.com/filchsched/filch/exec/task"
	. "github.com/filchsched/filch/steal/core"
	. "github.com/filchsched/filch/steal/internal/coretest"
)

// A siteConcert is a home node, and peers that share one link to it. Each command takes a second.
type siteConcert struct {
	*Concert
	rate, resultBytes int64 // in bytes per second, and for each command

	endsAt     map[PeerID]map[Piece]time.Duration
	sending    map[PeerID][]*delivery // the results that each peer has yet to send, in order
	arrived    map[Piece]bool
	dataFrames uint64
	unsent     map[PeerID]Moved // the progress that the home node has not been told yet
	remote     int              // the commands that peers have started
	maxQueue   int              // the most results that have waited for the link
}

type delivery struct {
	report Flight
	piece  Piece
	left   int64
}

const siteStep = 20 * time.Millisecond

func newSiteConcert(t *testing.T, homeCores int, rate, resultBytes int64) *siteConcert {
	cores := map[PeerID]int{"home": homeCores, "a": 2, "b": 2, "c": 2}
	w := &siteConcert{Concert: NewConcert(t, cores), rate: rate, resultBytes: resultBytes}
	w.endsAt, w.sending = map[PeerID]map[Piece]time.Duration{}, map[PeerID][]*delivery{}
	w.arrived, w.unsent = map[Piece]bool{}, map[PeerID]Moved{}
	var members []Member
	for _, id := range w.Order {
		members = append(members, Member{Peer: id, Cores: int32(cores[id])})
	}
	for _, id := range w.Order {
		w.Step(id, Members{List: members})
		w.endsAt[id] = map[Piece]time.Duration{}
	}
	w.Alter = w.divertOutcomes
	w.Pass(5 * time.Second)
	return w
}

// divertOutcomes takes the outcomes out of a report, and queues them behind their results, unless these have arrived.
func (w *siteConcert) divertOutcomes(f *Flight) {
	report, ok := f.Frame.Msg.(Report)
	if !ok {
		return
	}
	rest := Report{Ends: report.Ends}
	for _, o := range report.Outcomes {
		o.OutputBytes = w.resultBytes
		if w.arrived[o.Piece] {
			rest.Outcomes = append(rest.Outcomes, o)
		} else if !slices.ContainsFunc(w.sending[f.From], func(d *delivery) bool { return d.piece == o.Piece }) {
			late := *f
			late.Frame.Msg = Report{Outcomes: []Outcome{o}}
			w.sending[f.From] = append(w.sending[f.From], &delivery{late, o.Piece, w.resultBytes})
		}
	}
	f.Frame.Msg = rest
	if f.Frame.Data { // a driver numbers such frames on arrival
		w.dataFrames++
		f.Frame.Seq = w.dataFrames
	}
}

// transmit divides one step's capacity among the peers that are sending.
func (w *siteConcert) transmit() {
	senders := slices.DeleteFunc(slices.Clone(w.Order), func(id PeerID) bool { return len(w.sending[id]) == 0 })
	queued := 0
	for _, id := range senders {
		queued += len(w.sending[id])
		d := w.sending[id][0]
		n := min(d.left, int64(float64(w.rate)*siteStep.Seconds())/int64(len(senders)))
		d.left -= n
		moved := Moved{Peer: id, Bytes: w.unsent[id].Bytes + n, Took: w.unsent[id].Took + siteStep}
		w.unsent[id] = moved
		if moved.Bytes >= 128<<10 {
			w.Step("home", moved)
			delete(w.unsent, id)
		}
		if d.left == 0 {
			w.arrived[d.piece], w.sending[id] = true, w.sending[id][1:]
			w.Wire = append(w.Wire, d.report)
		}
	}
	w.maxQueue = max(w.maxQueue, queued)
}

// run submits a job to "home", and returns how long it takes.
func (w *siteConcert) run(n uint64, t Terms) time.Duration {
	start := w.Now
	w.remote, w.maxQueue = 0, 0
	w.Submit("home", n, t)
	jobs := w.Nodes["home"].Jobs()
	for !jobs[len(jobs)-1].IsDone() {
		if w.Now > start+time.Hour {
			w.T.Fatal("the job does not end")
		}
		for _, id := range w.Order {
			for _, r := range w.Runs[id] {
				w.endsAt[id][r.Piece] = w.Now + time.Second
				if id != "home" {
					w.remote++
				}
			}
			w.Runs[id], w.Did[id] = nil, nil
		}
		w.Pass(siteStep)
		w.transmit()
		for _, id := range w.Order {
			w.finishDue(id)
		}
		w.Settle()
	}
	return w.Now - start
}

func (w *siteConcert) finishDue(id PeerID) {
	var due []Piece
	for p, at := range w.endsAt[id] {
		if at <= w.Now {
			due = append(due, p)
		}
	}
	slices.SortFunc(due, func(a, b Piece) int { return int(a.Lo) - int(b.Lo) })
	for _, p := range due {
		delete(w.endsAt[id], p)
		w.Step(id, Finished{Piece: p, State: task.Done, Ran: time.Second, OutputBytes: w.resultBytes})
	}
}

func TestLargeResultsDoNotHoldUpAJob(t *testing.T) {
	for _, isIdempotent := range []bool{false, true} {
		w := newSiteConcert(t, 2, 2_500_000, 8<<20)
		terms := Terms{Kind: task.KindProc, Name: "render", Carries: true, Idempotent: isIdempotent}
		const alone = 12 * time.Second
		if took := w.run(24, terms); took > 2*alone {
			t.Errorf("the first job took %v with %d remote commands, and takes %v without peers", took, w.remote, alone)
		}
		if took := w.run(24, terms); took > alone || w.remote == 0 {
			t.Errorf("the second job took %v with %d remote commands, and takes %v without peers", took, w.remote, alone)
		}
	}
}

func TestALinkStaysBusyWithAShortQueue(t *testing.T) {
	w := newSiteConcert(t, 0, 2_500_000, 1_250_000)
	took := w.run(200, Terms{Kind: task.KindProc, Name: "render", Carries: true})
	if took > 105*time.Second || w.maxQueue > 10 {
		t.Errorf("100 s of transfers took %v, and up to %d results were waiting", took, w.maxQueue)
	}
}

func TestAWideLinkHoldsNoTaskBack(t *testing.T) {
	terms := Terms{Kind: task.KindProc, Name: "render", Carries: true}
	small, large := newSiteConcert(t, 2, 500_000_000, 1), newSiteConcert(t, 2, 500_000_000, 2<<20)
	for range 2 {
		if usual, took := small.run(80, terms), large.run(80, terms); took > usual+2*siteStep {
			t.Errorf("a job took %v with large results, and %v without", took, usual)
		}
	}
}

func TestAPeerTakesOneTaskAheadForItsInputs(t *testing.T) {
	for _, c := range []struct {
		name   string
		use    InputUse
		waited time.Duration
		ahead  int
	}{
		{"inputs that are read whole", InputsWhole, 2 * time.Second, 1},
		{"inputs that arrive at once", InputsWhole, time.Millisecond, 0},
		{"inputs that are hardly read", InputsPartial, 0, 0},
	} {
		w := NewConcert(t, map[PeerID]int{"home": 1, "a": 1})
		w.Members()
		w.Pass(5 * time.Second)
		w.Submit("home", 10, Terms{Kind: task.KindProc, Name: "convert", Carries: true, Estimate: 4 * time.Second})
		w.Pass(2 * time.Second)
		w.Step("a", InputsRead{Piece: w.Runs["a"][0].Piece, Use: c.use, Waited: c.waited})
		w.Pass(2 * time.Second)
		if got := w.Nodes["a"].TasksToFetchAhead(); len(got) != c.ahead || w.Nodes["home"].Jobs()[0].QueuedCount() != uint64(8-c.ahead) {
			t.Errorf("%s: the peer fetches the inputs of %v, but should of %d tasks", c.name, got, c.ahead)
		}
	}
}
