package wire

import (
	"math"

	"github.com/filchsched/filch/exec/pack"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/core"
)

// A coder writes or reads one record at a time. It is not safe for concurrent use.
type coder struct {
	pack.Coder
	peers []core.PeerID     // peers in the current record, in order of appearance
	names map[string]string // interned names; names are short and have few distinct values

	fields int // number of fields after the tag in the record being read
}

// name codes a short string. Unlike Text, it fails instead of truncating.
func (c *coder) name(s *string) {
	if c.Reading {
		*s = c.interned(c.Raw(maxName))
		return
	}
	if len(*s) > maxName {
		c.Failf("a name is %d bytes long, and the limit is %d", len(*s), maxName)
	}
	c.Text(s, maxName)
}

func (c *coder) interned(b []byte) string {
	if s, ok := c.names[string(b)]; ok {
		return s
	}
	if len(c.names) >= maxNames || c.names == nil {
		c.names = make(map[string]string)
	}
	s := string(b)
	c.names[s] = s
	return s
}

func (c *coder) taskKind(k *task.Kind) { c.name((*string)(k)) }

// peer codes a peer ID. The ID is written in full the first time, and as an index into c.peers if it recurs within the
// last maxBack entries.
func (c *coder) peer(p *core.PeerID) {
	if !c.Reading {
		for k := len(c.peers) - 1; k >= max(0, len(c.peers)-maxBack); k-- {
			if c.peers[k] == *p {
				c.B = pack.AppendUint(c.B, uint64(k))
				return
			}
		}
	} else if pack.HeadOf(c.B).Kind == pack.Uint {
		k := uint32(math.MaxUint32)
		if c.U32(&k); int64(k) < int64(len(c.peers)) {
			*p = c.peers[k]
		} else {
			c.Failf("a message refers to peer %d, but lists only %d peers", k, len(c.peers))
		}
		return
	}
	c.name((*string)(p))
	c.peers = append(c.peers, *p)
}

// value codes a byte string as an element of a list.
func (c *coder) value(b *[]byte) { c.Bytes(b, MaxData) }

// list codes a slice of at most most elements, each of which takes at least each bytes on the wire.
func list[T any](c *coder, s *[]T, most, each int, element func(*coder, *T)) {
	pack.List(c, s, most, each, element)
}
