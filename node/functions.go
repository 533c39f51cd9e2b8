package node

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/filchsched/filch/exec/call"
	"github.com/filchsched/filch/exec/proc"
	gossipcore "github.com/filchsched/filch/gossip/core"
	"github.com/filchsched/filch/steal/core"
)

// A Function is a Go function over encoded values that tasks may call by name. It must not
// keep args after it has returned, and what it returns is the node's. It may run several times for
// one call, at different nodes, and is not stopped when its result is not wanted any more,
// except through ctx.
type Function = func(ctx context.Context, args []byte) ([]byte, error)

// Register makes a function known under a name, which all nodes that know it share. A node
// that had none when it started does not run calls, and refuses.
func (n *Node) Register(name string, f Function) error {
	if n.isReady() && n.work.calls == nil {
		return fmt.Errorf("function %q: this node was started without functions, so it cannot run calls: list at least one in Config.Functions, or register one before Run", clip(name))
	}
	if err := n.functions.Register(name, f); err != nil {
		return err
	}
	if !n.isReady() {
		return nil
	}
	if err := n.work.driver.Tell(core.Functions{Hashes: n.functionHashes()}); err != nil {
		return ErrEnded
	}
	if n.network == nil {
		return nil
	}
	return n.network.cluster.SetRecord(func(r *gossipcore.Record) { r.Functions = n.functionDigest() })
}

func (n *Node) knowsFunctions() bool { return len(n.functions.Names()) > 0 }

// functionHashes are the functions as offers name them, in order.
func (n *Node) functionHashes() (hashes []uint32) {
	for _, name := range n.functions.Names() {
		hashes = append(hashes, core.FunctionHash(name))
	}
	slices.Sort(hashes)
	return hashes
}

// functionDigest reports whether two nodes know the same functions; 0 is none.
func (n *Node) functionDigest() uint64 { return digestOf(n.functions.Names()) }

// legacyFormDigest is functionDigest of a node that has the same functions and knows only the first form of values.
func (n *Node) legacyFormDigest() uint64 {
	var names []string
	for _, name := range n.functions.Names() {
		names = append(names, strings.TrimSuffix(name, call.ExactMark))
	}
	slices.Sort(names)
	return digestOf(slices.Compact(names))
}

func digestOf(names []string) uint64 {
	if len(names) == 0 {
		return 0
	}
	h := fnv.New64a()
	for _, name := range names {
		fmt.Fprintf(h, "%d:%s", len(name), name)
	}
	return max(1, h.Sum64())
}

// kinds are what this node runs for others, as it announces them.
func (n *Node) kinds() []string {
	kinds := slices.Clone(n.config.Accept)
	if slices.Contains(kinds, KindExec) && !slices.Contains(kinds, KindWasm) && proc.Interprets() {
		kinds = append(kinds, KindWasm)
	}
	if n.knowsFunctions() {
		kinds = append(kinds, kindFunc)
	}
	return kinds
}

// buildIDLen is how many hex digits name a build: enough that no two of one cluster share them.
const buildIDLen = 12

// buildID names the build of the running program: a hash of the build ID that Go's linker leaves in it, or
// of all of the file. Two builds of the same source by the same toolchain have the same.
var buildID = sync.OnceValue(func() string {
	path, err := os.Executable()
	if err != nil {
		return "unknown"
	}
	f, err := os.Open(path)
	if err != nil {
		return "unknown"
	}
	defer f.Close()
	h := sha256.New()
	begin := make([]byte, buildIDSearchBytes)
	n, err := io.ReadFull(f, begin)
	if begin = begin[:n]; errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	if id := goBuildID(begin); id != nil {
		h.Write(id)
	} else {
		h.Write(begin)
		if err == nil {
			_, err = io.Copy(h, f)
		}
	}
	if err != nil {
		return "unknown"
	}
	return hex.EncodeToString(h.Sum(nil))[:buildIDLen]
})

// buildIDSearchBytes is how many of the first bytes of a program have its build ID.
const buildIDSearchBytes = 32 << 10

// goBuildID finds the linker's mark: a note in an ELF file, and text in others; nil: there is none. Package debug/elf finds it as well, and is large.
func goBuildID(begin []byte) []byte {
	const note, length = "\x04\x00\x00\x00Go\x00\x00", 4 // type and name; before them the length of the ID
	if i := bytes.Index(begin, []byte(note)); i >= length {
		size := binary.LittleEndian.Uint32(begin[i-length:])
		if id := begin[i+len(note):]; size > 0 && uint64(size) <= uint64(len(id)) {
			return id[:size]
		}
	}
	_, id, _ := bytes.Cut(begin, []byte("\xff Go build ID: \""))
	if id, _, ok := bytes.Cut(id, []byte("\"\n \xff")); ok {
		return id
	}
	return nil
}
