package control

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

// This file asks many members about their past, for answers about the whole cluster.

// A PastBackend is the part of a node that remembers. Each method answers for that node alone.
type PastBackend interface {
	Failures(context.Context) (HomeFailures, error)
	// History does not heed the query's Nodes and All. Its Limit is positive.
	History(context.Context, HistoryQuery) (History, error)
	// Usage returns the rows of the days in UTC that begin at first and last, and of those between. A tenant and user may have several. Silent
	// names the node itself if it lacks a part of that time.
	Usage(ctx context.Context, first, last time.Time) (Usage, error)
	// Roster returns the other members that the node has seen, and its losses of at least the last day.
	Roster() ([]Acquaintance, []LostNode)
}

// An Acquaintance is a present or former member.
type Acquaintance struct {
	ID   string    `json:"id"`
	Name string    `json:"name"`
	Gone time.Time `json:"gone,omitzero"` // zero: it is present
	// Clean says that it has left, and had no failures to report then.
	Clean bool `json:"clean,omitempty"`
}

// isGone is why a node says nothing that gossip has forgotten.
const isGone = "it is no member any more"

// former returns the nodes that are not among the members, but were at some time since another.
func (s *Server) former(members []Member, since time.Time) (all []Acquaintance) {
	ids := idsOf(members)
	known, _ := s.backend.Roster()
	return slices.DeleteFunc(slices.Clone(known), func(m Acquaintance) bool {
		return slices.Contains(ids, m.ID) || !m.Gone.IsZero() && m.Gone.Before(since)
	})
}

func (m *Acquaintance) silent() Silent { return Silent{cmp.Or(m.Name, m.ID), isGone} }

const (
	manyAtOnce = 32               // members that are asked for history or usage
	askAllFor  = 20 * time.Second // until all that have not answered count as silent: less than a client waits
)

// askEach asks members by name or ID for a path, each for askFor and at most most bytes. own answers for this node.
func askEach[T any](ctx context.Context, s *Server, members []string, path string, most int64, own func() (T, error)) ([]T, []error) {
	found, errs := make([]T, len(members)), make([]error, len(members))
	AtOnce(len(members), manyAtOnce, func(i int) {
		ctx, cancel := context.WithTimeout(ctx, askFor)
		defer cancel()
		switch way, err := s.backend.Way(members[i]); {
		case err != nil:
			errs[i] = err
		case way == nil:
			found[i], errs[i] = own()
		default:
			if errs[i] = ifEarlier(askMember(ctx, way, path, most, &found[i])); errs[i] != nil && ctx.Err() != nil {
				errs[i] = errors.New("it did not answer in time")
			}
		}
	})
	return found, errs
}

// ifEarlier rewords the refusal of a member that does not know a path.
func ifEarlier(err error) error {
	if refusal := new(Error); errors.As(err, &refusal) && (refusal.Reason == ReasonNotFound || strings.HasPrefix(refusal.Message, OtherPath)) {
		return errors.New("it is of an earlier release, which does not tell that")
	}
	return err
}

// silent returns the entry of a member that did not answer. The reason does not repeat its name, nor advice about jobs.
func silent(m *Member, err error) Silent {
	why := err.Error()
	if refusal := new(Error); errors.As(err, &refusal) && refusal.Reason == ReasonUnreachable {
		_, cause, _ := strings.Cut(refusal.Message, " does not answer: ")
		why = cmp.Or(cause, why)
	}
	return Silent{cmp.Or(m.Name, m.ID), why}
}

func sortSilent(all []Silent) {
	slices.SortStableFunc(all, func(a, b Silent) int { return cmp.Compare(a.Node, b.Node) })
}

func idsOf(members []Member) (ids []string) {
	for k := range members {
		ids = append(ids, members[k].ID)
	}
	return ids
}

// present reports whether the member may answer.
func (m *Member) present() bool { return m.State == StateAlive || m.State == StateSuspect }

// kept is the latest answer of the other members, so that many viewers cost as much as one. The zero value is empty.
type kept[T any] struct {
	mu  sync.Mutex // held while members are asked
	key string
	at  time.Time
	is  T
}

// get returns the answer for a key, which the caller does not change. It calls ask unless there is one that is younger than fresh says.
func (k *kept[T]) get(key string, fresh func(*T) time.Duration, ask func() T) T {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.at.IsZero() || k.key != key || time.Since(k.at) >= fresh(&k.is) {
		k.is = ask()
		k.key, k.at = key, time.Now()
	}
	return k.is
}

// timeIn reads a time of a query; zero: it has none.
func timeIn(q url.Values, name, layout, example string) (t time.Time, err error) {
	if text := q.Get(name); text != "" {
		if t, err = time.Parse(layout, text); err != nil {
			return t, badRequest("%s: %q is not of the form %s", name, clip(text), example)
		}
	}
	return t, nil
}

const exampleTime = "2026-01-02T10:00:00Z"
