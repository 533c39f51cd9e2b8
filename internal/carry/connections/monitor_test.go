package connections

import (
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/filchsched/filch/internal/base/ownsockets"
)

// A fakeKernel has TCP sockets, each of which belongs to the process whose ID is its inode.
type fakeKernel struct {
	opens        uint64
	open, closed []socket
	err          error
}

func (k *fakeKernel) connect(pid uint32) {
	k.opens++
	k.open = append(k.open, socket{
		cookie: k.opens, inode: pid, isTCP: true, state: 1,
		local: netip.MustParseAddrPort("10.0.0.1:40000"), remote: netip.MustParseAddrPort("10.0.0.2:443"),
	})
}

// dialPeer opens a connection as the node does.
func (k *fakeKernel) dialPeer() {
	k.opens += 1 << 40 // the other cases must not get its cookie
	k.connect(2)
	ownsockets.Add(k.opens)
}

func (k *fakeKernel) closeAll()                   { k.open, k.closed = nil, k.open }
func (k *fakeKernel) countOpens() (uint64, error) { return k.opens, nil }
func (k *fakeKernel) close()                      {}

func (k *fakeKernel) list(isTCP bool) ([]socket, error) {
	if !isTCP {
		return nil, nil
	}
	return k.open, nil
}

func (k *fakeKernel) destroyed(bool) (closed []socket, err error) {
	closed, k.closed = k.closed, nil
	return closed, k.err
}

func (k *fakeKernel) socketsOf(pids []int) (map[uint32]bool, error) {
	return map[uint32]bool{uint32(pids[0]): true}, nil
}

// TestAConnectionCountsUnlessItIsKnownToBeAnothers watches a command with the process 1.
func TestAConnectionCountsUnlessItIsKnownToBeAnothers(t *testing.T) {
	for name, c := range map[string]struct {
		during func(k *fakeKernel, m *Monitor)
		want   bool
	}{
		"an earlier connection":   {func(k *fakeKernel, _ *Monitor) { k.closeAll() }, false},
		"its own":                 {func(k *fakeKernel, _ *Monitor) { k.connect(1) }, true},
		"an open one of others":   {func(k *fakeKernel, _ *Monitor) { k.connect(2) }, false},
		"a long one of others":    {func(k *fakeKernel, m *Monitor) { k.connect(2); m.tick(); m.tick(); k.closeAll() }, false},
		"one that is seen once":   {func(k *fakeKernel, m *Monitor) { k.connect(2); m.tick(); k.closeAll() }, true},
		"one that is not seen":    {func(k *fakeKernel, _ *Monitor) { k.connect(2); k.closeAll() }, true},
		"a short one of the node": {func(k *fakeKernel, _ *Monitor) { k.dialPeer(); k.closeAll() }, false},
		"one without a process":   {func(k *fakeKernel, _ *Monitor) { k.connect(0) }, true},
		"lost announcements":      {func(k *fakeKernel, _ *Monitor) { k.err = errors.New("overflow") }, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			k, m := new(fakeKernel), new(Monitor)
			k.connect(2)
			m.start(k)
			defer m.Close()
			w := m.Watch(func() []int { return []int{1} })
			c.during(k, m)
			if got := w.HasConnected(); got != c.want {
				t.Errorf("%s: HasConnected is %t", name, got)
			}
		})
	}
}

func FuzzParseSocket(f *testing.F) {
	f.Add(append(make([]byte, socketMessageSize), 5, 0, attributeProto, 0, protocolTCP))
	f.Fuzz(func(_ *testing.T, b []byte) {
		if s, ok := parseSocket(b); ok {
			s.leadsAway(nil)
		}
	})
}
