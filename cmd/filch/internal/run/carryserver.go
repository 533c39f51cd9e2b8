package run

import (
	"bufio"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/filchsched/filch/cmd/filch/parallel"
	"github.com/filchsched/filch/node/carry"
	"github.com/filchsched/filch/node/machine"
)

// A carried folder is that of a run with --carry: peers get its files, and bring results. A nil one is none.
type carryServer struct {
	folder           *carry.Folder
	locator          *fileLocator
	folderID, runKey carry.Key // of the folder, and of this run
	selection        *fileSelection
	printedNotices   map[string]bool  // notices, which are printed once; for settle
	machine          *machine.Machine // what commands elsewhere may see of this machine; nil: only the folder
	revokeArgAccess  func()           // ends the right to see what the command names

	returnStats      returnStats  // commands that other nodes have sent back
	pendingTransfers atomic.Int32 // interrupted commands whose files are on their way

	ctx     context.Context
	cancel  context.CancelFunc
	serving sync.WaitGroup
}

func newCarryServer(dir string, t *fileSelection) (*carryServer, error) {
	f, err := carry.Open(dir, t.choice)
	if err != nil {
		return nil, err
	}
	c := &carryServer{folder: f, locator: newFileLocator(f), selection: t, printedNotices: make(map[string]bool), revokeArgAccess: func() {}}
	f.WhenReturned(c.returnStats.add)
	rand.Read(c.runKey[:]) // never fails
	c.folderID = folderIDOf(f.Root() + "/./" + f.Dir())
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c, nil
}

// enableView has commands elsewhere see this machine, unless the flags name files. caller is the process that has asked for the command, args are its words,
// and env is what it has here. It returns the environment for nodes that can show this machine; nil: they do not.
func (c *carryServer) enableView(caller int, args, show, env []string) ([]string, error) {
	if !carry.Views(env) || c.selection.namesFiles() {
		return nil, nil
	}
	m, err := cachedMachine(filepath.Join(c.folder.Root(), c.folder.Dir()), buildRoot(caller), show)
	if err != nil {
		return nil, err
	}
	c.folder.See(m, true)
	c.revokeArgAccess = m.Name(args)
	c.machine, c.folderID = m, folderIDOf("machine of "+m.Project())
	return slices.DeleteFunc(env, func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return name == "" || name == "PWD"
	}), nil
}

// machineCache are the machines that this process shows to others: one for each folder and --show. They stay, so that the commands of a build need not
// look for changes one after the other.
var machineCache struct {
	mu sync.Mutex
	by map[string]*machine.Machine
}

func cachedMachine(dir, above string, show []string) (*machine.Machine, error) {
	machineCache.mu.Lock()
	defer machineCache.mu.Unlock()
	key := strings.Join(append([]string{dir, above}, show...), "\x00")
	if m := machineCache.by[key]; m != nil {
		return m, nil
	}
	m, err := machine.Open(machine.Project{Dir: dir, Above: above, Show: show})
	if err != nil {
		return nil, err
	}
	if machineCache.by == nil {
		machineCache.by = make(map[string]*machine.Machine)
	}
	machineCache.by[key] = m
	return m, nil
}

// folderIDOf names a folder for peers, so that they use its files again for the next run there. Other users cannot guess it: it is made of a secret of this
// user. Where that cannot be kept each run has its own.
func folderIDOf(dir string) (name carry.Key) {
	secret := make([]byte, 32)
	rand.Read(secret)
	if cache, err := os.UserCacheDir(); err == nil {
		file := filepath.Join(cache, "filch", "folders")
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err == nil {
			if f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600); err == nil {
				_, err = f.Write(secret)
				if errors.Join(err, f.Close()) != nil {
					os.Remove(file)
				}
			} else if kept, err := os.ReadFile(file); err == nil && len(kept) == len(secret) {
				secret = kept
			}
		}
	}
	sum := hmac.New(sha256.New, secret)
	sum.Write([]byte(dir))
	copy(name[:], sum.Sum(nil))
	return name
}

// shareRowFiles has those travel that a row names, until drop. template makes its command. A nil *carried has none.
func (c *carryServer) shareRowFiles(row parallel.Row, template *parallel.Template) (drop func(), err error) {
	switch {
	case c != nil && c.machine != nil:
		return c.machine.Name([]string{template.Line(row)}), nil
	case c == nil || !c.selection.choice.More:
		return func() {}, nil
	}
	return c.folder.Add(c.selection.rowPaths(row))
}

// shareRowFiles is the same for a run, which may have no folder.
func (x *execution) shareRowFiles(row parallel.Row) (drop func(), err error) {
	if x.distributor == nil {
		return func() {}, nil
	}
	return x.distributor.carry.shareRowFiles(row, x.inputs.template)
}

// A fileRelay is a node that passes peers on: a *control.Client.
type fileRelay interface {
	Files(context.Context) (net.Conn, error)
}

// serve answers peers until close. One connection to the node is always ready for the next peer.
func (c *carryServer) serve(at fileRelay) {
	if c != nil {
		c.serving.Go(func() { c.acceptLoop(at) })
	}
}

func (c *carryServer) acceptLoop(at fileRelay) {
	for {
		if conn, err := at.Files(c.ctx); err == nil && c.servePeer(at, conn) {
			return
		}
		select {
		case <-time.After(filesRetryDelay):
		case <-c.ctx.Done():
			return
		}
	}
}

// filesRetryDelay is the pause before a run turns to its node again, which may be restarting.
const filesRetryDelay = 200 * time.Millisecond

// servePeer answers the peer that comes on a connection; false: none has.
func (c *carryServer) servePeer(at fileRelay, conn net.Conn) bool {
	defer conn.Close()
	defer context.AfterFunc(c.ctx, func() { conn.Close() })()
	if _, err := conn.Write(c.runKey[:]); err != nil {
		return false
	}
	r := bufio.NewReader(conn)
	if _, err := r.Peek(1); err != nil {
		return false
	}
	c.serve(at)
	_ = c.folder.Serve(struct {
		io.Reader
		io.Writer
	}{r, conn})
	return true
}

func (c *carryServer) close() {
	if c != nil {
		c.cancel()
		c.serving.Wait()
		c.folder.Close()
		c.revokeArgAccess()
	}
}

// isNewNotice reports whether a notice is new.
func (c *carryServer) isNewNotice(notice string) bool {
	is := !c.printedNotices[notice]
	c.printedNotices[notice] = true
	return is
}

// failureHint returns the reason for which a command has failed at a peer, without one that names the same flag as an earlier command's.
func (c *carryServer) failureHint(reason string) string {
	if c != nil && c.machine != nil {
		reason = carry.WithoutAdvice(reason, func(path string) bool { return filepath.IsAbs(path) && c.machine.IsPrivate(path) })
	}
	if c != nil {
		reason = carry.Printable(reason) // nodes of earlier releases do not escape file names
	}
	if _, flag, ok := strings.Cut(reason, carry.Named); c != nil && ok && !c.isNewNotice(flag) {
		return ""
	}
	return reason
}
