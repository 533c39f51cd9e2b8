package copies

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"sync"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/filchsched/filch/node/copies/quorum"
	"github.com/filchsched/filch/steal"
	"github.com/filchsched/filch/steal/core"
)

// Protocol carries questions about logs between members.
const Protocol = "/filch/copies/1"

const (
	maxMessage = 16 << 20         // bytes: a few records, each of which journal.MaxRecord bounds
	batch      = 256 << 10        // bytes of records from which on a message gets no more
	patience   = 5 * time.Second  // for an answer
	maxServed  = 64               // questions at once
	serveTime  = 20 * time.Second // for one of them
)

// A kind of question.
type kind uint8

const (
	asksState   kind = iota + 1
	asksAppend       // takes records
	asksPromise      // see quorum.Copy
	asksAccept
	asksDecide
	asksRead // returns records
	asksForget
)

type question struct {
	Kind    kind          `msgpack:"k"`
	Job     string        `msgpack:"j"`
	Head    *Head         `msgpack:"h,omitempty"` // for a member that does not have the log yet
	First   uint64        `msgpack:"f,omitempty"`
	Records [][]byte      `msgpack:"r,omitempty"`
	All     uint64        `msgpack:"a,omitempty"` // records that the home has
	Ballot  quorum.Ballot `msgpack:"b"`
	Next    string        `msgpack:"n,omitempty"`
	Title   string        `msgpack:"t,omitempty"` // asks for the Head of the last job that has it; Job is the home alone
}

type answer struct {
	Head    *Head       `msgpack:"h,omitempty"` // nil: the log is not known there
	Home    bool        `msgpack:"o,omitempty"` // it is the log's home
	Stuck   bool        `msgpack:"s,omitempty"` // and a take has ended the log without a successor
	Copy    quorum.Copy `msgpack:"c"`
	Records [][]byte    `msgpack:"r,omitempty"`
	Refused string      `msgpack:"e,omitempty"`
}

// A Head is what all copies of a log know from the beginning.
type Head struct {
	Job       string    `msgpack:"j"` // HOME/START.NUMBER
	Members   []string  `msgpack:"m"` // that keep copies, beside the home
	Title     string    `msgpack:"t,omitempty"`
	Runs      string    `msgpack:"r,omitempty"`
	Tasks     int       `msgpack:"n,omitempty"`
	Dir       string    `msgpack:"d,omitempty"` // where its commands run
	Submitted time.Time `msgpack:"s"`
	Of        string    `msgpack:"o,omitempty"` // the job that this one goes on with; "": none
	OfMembers []string  `msgpack:"p,omitempty"` // of that log
	Files     string    `msgpack:"f,omitempty"` // the name of the snapshot in which its commands run, and of its set in package parts; "": it has none
}

var jobName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([1-9A-HJ-NP-Za-km-z]{1,128})/([0-9]{1,10}\.[0-9]{1,10})$`)
})

// HomeOf returns the home in a job's name; "" if it is none.
func HomeOf(job string) string {
	if m := jobName().FindStringSubmatch(job); m != nil {
		return m[1]
	}
	return ""
}

// ask asks a member. The error says that there is no answer, or why the question is refused.
func (c *Copies) ask(ctx context.Context, member string, q question) (a answer, err error) {
	if member == c.Self {
		return c.answer(c.Self, &q), nil
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err = steal.Ask(ctx, c.Network, core.PeerID(member), Protocol, func(s steal.Stream) error {
		if err := errors.Join(write(s, &q), s.CloseWrite()); err != nil {
			return err
		}
		return read(s, &a)
	})
	if err == nil && a.Refused != "" {
		err = fmt.Errorf("it refuses: %s", a.Refused)
	}
	return a, err
}

// serve answers questions of members until ctx is done.
func (c *Copies) serve(ctx context.Context) {
	steal.Serve(ctx, c.Network, Protocol, maxServed, serveTime, func(_ context.Context, from core.PeerID, s steal.Stream) error {
		var q question
		if err := read(s, &q); err != nil {
			return err
		}
		return write(s, c.answer(string(from), &q))
	})
}

func read(r io.Reader, v any) error {
	return msgpack.NewDecoder(io.LimitReader(r, maxMessage)).Decode(v)
}

func write(to io.Writer, v any) error {
	w := bufio.NewWriter(to)
	return errors.Join(msgpack.NewEncoder(w).Encode(v), w.Flush())
}
