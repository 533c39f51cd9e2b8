package control

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"slices"
	"sync"
	"time"
)

// This file queries many members for their records, in order to build responses about the whole cluster.

// A PastBackend is the part of a node that keeps records of past work. Each method covers only that node.
type PastBackend interface {
	Failures(context.Context) (HomeFailures, error)
	// History ignores the query's Nodes and All. The query's Limit is positive.
	History(context.Context, HistoryQuery) (History, error)
	// Usage returns the resource use of each tenant and user for the UTC days from first to last, inclusive; both times
	// are midnights. A tenant and user may have several rows. Silent names the node itself if its records do not cover
	// the whole period.
	Usage(ctx context.Context, first, last time.Time) (Usage, error)
	// Roster returns the other members that the node has seen, and the nodes lost during at least the last day.
	Roster() ([]Acquaintance, []LostNode)
}

// An Acquaintance is a current or former member.
type Acquaintance struct {
	ID   string    `json:"id"`
	Name string    `json:"name"`
	Gone time.Time `json:"gone,omitzero"` // when the node left or failed; zero while it is a member
	// Clean reports that the member left gracefully and had no failures to report at that time.
	Clean bool `json:"clean,omitempty"`
	// Incarnation is the member's start number while it is present. Restarted is when that last changed although the
	// member was not seen to leave or fail, which suggests a crash.
	Incarnation uint64    `json:"-"`
	Restarted   time.Time `json:"restarted,omitzero"`
}

// goneReason is the reason given in a Silent entry for a node that the gossip layer has forgotten.
const goneReason = "it is no longer in the cluster"

// formerMembers returns the nodes that are missing from members but belonged to the cluster at some time after since.
func (s *Server) formerMembers(members []Member, since time.Time) (all []Acquaintance) {
	ids := memberIDs(members)
	known, _ := s.backend.Roster()
	return slices.DeleteFunc(slices.Clone(known), func(m Acquaintance) bool {
		return slices.Contains(ids, m.ID) || !m.Gone.IsZero() && m.Gone.Before(since)
	})
}

func (m *Acquaintance) asSilent() Silent { return Silent{cmp.Or(m.Name, m.ID), goneReason} }

const (
	maxConcurrentQueries = 32               // concurrent queries in queryEach
	queryAllTimeout      = 20 * time.Second // timeout for querying all members; shorter than the client's timeout
)

// queryEach requests path from each member, given by name or ID. Each response is limited to queryTimeout and to most
// bytes. For the local node it calls own instead.
func queryEach[T any](ctx context.Context, s *Server, members []string, path string, most int64, own func() (T, error)) ([]T, []error) {
	found, errs := make([]T, len(members)), make([]error, len(members))
	all := sync.OnceValue(func() []Member {
		all, _ := s.backend.Members(ctx) // without members, none is known to be metered
		return all
	})
	AtOnce(len(members), maxConcurrentQueries, func(i int) {
		ctx, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()
		switch way, err := s.backend.Way(members[i]); {
		case err != nil:
			errs[i] = err
		case way == nil:
			found[i], errs[i] = own()
		default:
			_, errs[i] = s.meteredAnswers.query(ctx, new(MemberNamed(all(), members[i])), way, path, most, &found[i])
			if errs[i] != nil && ctx.Err() != nil {
				errs[i] = errors.New("the node did not answer in time")
			}
		}
	})
	return found, errs
}

// unresponsiveMemberEntry returns the entry for a member that did not respond. It strips the member's name and the hint about jobs
// from the reason.
func unresponsiveMemberEntry(m *Member, err error) Silent {
	why := err.Error()
	if refusal := new(Error); errors.As(err, &refusal) && refusal.Reason == ReasonUnreachable {
		why = cmp.Or(refusal.Cause, why)
	}
	return Silent{cmp.Or(m.Name, m.ID), why}
}

func sortSilent(all []Silent) {
	slices.SortStableFunc(all, func(a, b Silent) int { return cmp.Compare(a.Node, b.Node) })
}

func memberIDs(members []Member) (ids []string) {
	for k := range members {
		ids = append(ids, members[k].ID)
	}
	return ids
}

// isPresent reports whether the member is alive or suspect, and so may respond.
func (m *Member) isPresent() bool { return m.State == StateAlive || m.State == StateSuspect }

// responseCache caches the latest combined response of the other members, so that many viewers cost no more than one.
// The zero value is an empty cache.
type responseCache[T any] struct {
	mu        sync.Mutex // held while members are queried
	key       string
	fetchedAt time.Time
	value     T
}

// get returns the value for key, which the caller must not modify. It calls ask unless the cached value has that key
// and is younger than the lifetime that fresh returns for it.
func (k *responseCache[T]) get(key string, fresh func(*T) time.Duration, ask func() T) T {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.fetchedAt.IsZero() || k.key != key || time.Since(k.fetchedAt) >= fresh(&k.value) {
		k.value = ask()
		k.key, k.fetchedAt = key, time.Now()
	}
	return k.value
}

// timeParam parses the query parameter name as a time. It returns the zero time if the parameter is absent.
func timeParam(q url.Values, name, layout, example string) (t time.Time, err error) {
	if text := q.Get(name); text != "" {
		if t, err = time.Parse(layout, text); err != nil {
			return t, badRequest("%s: %q is not of the form %s", name, truncateForQuoting(text), example)
		}
	}
	return t, nil
}

const exampleTime = "2026-01-02T10:00:00Z"
