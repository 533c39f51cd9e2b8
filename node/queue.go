package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/filchsched/filch/internal/job/call"
	"github.com/filchsched/filch/internal/job/fit"
	"github.com/filchsched/filch/node/internal/queue"
	"github.com/filchsched/filch/node/internal/queue/policy"
)

// A Queue stores values in a node's data directory, and forwards them to a function. Create one with [Func.Queue]. Its
// methods may be called concurrently, and it works until the node stops.
type Queue[A any] struct {
	def    *definition
	name   string
	stored *queue.Queue
}

// Queue opens the queue with the given name on node n, and begins to forward the values that it holds. The node must have
// a Config.DataDir, and the function a [Version]. The name may contain lower-case letters, digits and the characters "._-".
//
// The values reach the function in order and one at a time, and its results are discarded. [Require], [At] and the other
// options that select nodes say where the function runs. While no such node is present, the values wait on disk. A value
// stays with the version of the function for which it was put, even if a later process opens the queue with another one.
//
// If a node or a link is lost, the function may receive the latest values again, with the same [TaskID]. A value for which
// the function fails is repeated, with the pauses of [Backoff], until it succeeds or fails for good; see [OnQueueFailure].
// [Timeout] limits each attempt. A function that ignores it may still be running after its value was set aside or dropped.
// [Rate] limits the attempts of this queue, in bursts of up to a second's worth.
//
// Values travel in batches of about a second and at most 1 MB. A receiver that is cut off starts no value once its
// batch has run for 3 s, and another node takes over after at least 10 s. A value's TaskID has the form
// queue/SEGMENT/NUMBER, which "filch explain" does not accept. A minute after its start, a node logs each queue that
// holds values and has not been opened.
func (f Func[A, R]) Queue(n *Node, name string, o ...CallOption) (*Queue[A], error) {
	stored, err := f.d.openQueue(n, name, o)
	if err != nil {
		return nil, queueError(name, err)
	}
	return &Queue[A]{def: f.d, name: name, stored: stored}, nil
}

// Put adds a value to the queue. It returns once the value is on disk, with the [TaskID] that the function will see.
// Concurrent calls share their writes. While the queue is full, Put waits until there is room or ctx is done; see
// [QueueLimit]. An encoded value may take up to 1 MB, and must not contain a [File].
func (q *Queue[A]) Put(ctx context.Context, value A) (id string, err error) {
	id, err = q.def.putInQueue(ctx, q.stored, value)
	return id, queueError(q.name, err)
}

// Flush waits until the values that are in the queue now have been delivered, set aside or dropped.
func (q *Queue[A]) Flush(ctx context.Context) (err error) {
	Blocking(ctx, func() { err = q.stored.Flush(ctx) })
	return queueError(q.name, err)
}

// Review calls remove for each value that [OnQueueFailure] has set aside, oldest first, and deletes the value if remove
// returns true. reason has the text of the failure. To try a value again, put it into a queue and return true.
//
// If the value was put for another version of the function, or cannot be decoded, remove receives the zero value and a
// reason that matches [ErrArgument].
func (q *Queue[A]) Review(remove func(id string, value A, reason error) bool) error {
	return queueError(q.name, q.stored.Review(func(f queue.Failed) bool {
		decoded, reason := q.def.decodeFailed(f)
		value, _ := decoded.(A)
		return remove(f.ID, value, reason)
	}))
}

// queueOptions holds the options that only Func.Queue uses.
type queueOptions struct {
	limit     int64
	onDrop    func(id string)
	onFailure func(id string, err error) bool
}

const (
	defaultQueueLimit          = 256 << 20
	defaultFirstQueueBackoff   = time.Second
	defaultLongestQueueBackoff = time.Minute
)

// QueueLimit sets how many bytes a [Queue] may hold. Zero selects the default of 256 MiB.
//
// If dropped is nil, Put waits while the queue is full. Otherwise Put makes room by dropping the oldest waiting values, and
// calls dropped with the ID of each before it returns. A dropped value that was already on its way may still arrive.
// Values that were set aside are never dropped, so Put fails if they leave no room.
func QueueLimit(bytes int64, dropped func(id string)) CallOption {
	return func(o *callOptions) { o.queue.limit, o.queue.onDrop = bytes, dropped }
}

// OnQueueFailure reports each value of a [Queue] that has failed for good: the function has returned a [Permanent] error,
// the value cannot be decoded, or it has used up its [Retries]. err is a [*TaskError].
//
// If setAside returns true, the queue keeps the value for [Queue.Review] and continues with the next one. Otherwise, and
// without this option, the rest waits, and the value is repeated after the longest pause of [Backoff]. The queue forwards
// nothing while setAside runs.
func OnQueueFailure(setAside func(id string, err error) bool) CallOption {
	return func(o *callOptions) { o.queue.onFailure = setAside }
}

// openQueue implements Func.Queue. d and n may be nil.
func (d *definition) openQueue(n *Node, name string, list []CallOption) (*queue.Queue, error) {
	switch {
	case d == nil:
		return nil, errNoFunction
	case n == nil || !n.isReady():
		return nil, errNotReady
	case d.fullName() == d.name+"@"+buildID():
		return nil, fmt.Errorf("the function %s has no Version, so the next build of the program could not take the stored values: define it with node.Version(1)", d.name)
	}
	o, err := d.options(list)
	if err = cmp.Or(err, o.checkForQueue()); err != nil {
		return nil, err
	}
	terms, err := fit.Terms(&o.Common)
	if err != nil {
		return nil, err
	}
	retry := policy.Retry{Limit: o.Retries, FirstPause: cmp.Or(o.firstBackoff, defaultFirstQueueBackoff), LongestPause: cmp.Or(o.maxBackoff, defaultLongestQueueBackoff)}
	return n.work.queues.Open(name, queue.Config{
		Function: d.wireName, Limit: cmp.Or(o.queue.limit, defaultQueueLimit), Retry: retry, Every: terms.Every,
		Route: &queueRoute{node: n, def: d, name: name, options: *o}, OnDrop: o.queue.onDrop, OnFailure: o.queue.onFailure,
	})
}

// checkForQueue returns an error if the options are invalid, or would have no effect on a queue.
func (o *callOptions) checkForQueue() error {
	switch {
	case o.offload || o.decision != nil || o.Common.Spread != "" || len(o.Common.Prefer) > 0:
		return errors.New("a queue stays with one node to keep its order, so it cannot have Offload, Follow, Spread or Prefer: select nodes with Require or At")
	case o.durableName != "" || o.Common.As != "":
		return errors.New("a queue cannot have the options Durable and As: its values are durable already, and Weight sets its share of the cores")
	case o.queue.limit < 0:
		return fmt.Errorf("QueueLimit: %d bytes is negative", o.queue.limit)
	}
	return nil
}

// putInQueue implements Queue.Put.
func (d *definition) putInQueue(ctx context.Context, q *queue.Queue, value any) (id string, err error) {
	if len(refsIn(d.argFiles, value)) > 0 {
		return "", errors.New("the value contains a File, whose contents a queue does not store: put the bytes into the value, or use a Durable call")
	}
	data, err := d.args.Append(nil, value)
	if err != nil {
		return "", fmt.Errorf("the value cannot be encoded: %w", err)
	}
	Blocking(ctx, func() { id, err = q.Put(ctx, data) })
	return id, err
}

// decodeFailed returns a value that was set aside, or nil, and the reason for Queue.Review.
func (d *definition) decodeFailed(f queue.Failed) (value any, reason error) {
	by := &d.codecs
	if f.Function != d.wireName {
		by = d.storedCodecs
	}
	if by == nil || f.Function != d.wireName && f.Function != d.fullName() {
		return nil, fmt.Errorf("%s; %w, because it is for %s", f.Reason, ErrArgument, strings.TrimSuffix(f.Function, call.ExactMark))
	}
	value, err := by.args.Decode(f.Data)
	if err != nil {
		return nil, fmt.Errorf("%s; %w: %w", f.Reason, ErrArgument, err)
	}
	return value, errors.New(f.Reason)
}

// queueError adds the queue's name to err, which may be nil.
func queueError(name string, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, queue.ErrClosed) {
		err = ErrDraining
	}
	return fmt.Errorf("queue %q: %w", clipForError(name), err)
}
