package control

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// This file is about sockets for groups: other users of the machine ask the node there. File permissions keep other users out, and the kernel tells which user is at the
// other end: nothing that a client says of itself counts.

// A Right is what members of a group may do at their socket. Each includes those before.
type Right int

// The rights. With none of them can a user read the cluster's secret, or end the node.
const (
	RightSee   Right = iota + 1 // nodes, jobs and their commands, but not what the commands of others print
	RightRun                    // leave jobs, which run as the user that leaves them; cancel and retry one's own, and read their outputs
	RightSteer                  // the same with the jobs of all, and cordon nodes
)

var rights = []string{"see", "run", "steer"}

// A Group is users of this machine that have a socket, as in NAME=RIGHT:PATH.
type Group struct {
	Name  string // or its number
	Right Right
	Path  string // of the socket
}

// groupSockets is where the sockets of groups are.
const groupSockets = "/run/filch"

// ParseGroup reads NAME[=RIGHT[:PATH]]. Without them the right is see, and the path /run/filch/NAME.sock.
func ParseGroup(text string) (g Group, err error) {
	name, rest, _ := strings.Cut(text, "=")
	right, path, _ := strings.Cut(rest, ":")
	g = Group{Name: name, Right: RightSee, Path: path}
	if right != "" {
		if g.Right = Right(slices.Index(rights, right) + 1); g.Right == 0 {
			return g, fmt.Errorf("%q is no right: there are %s", clip(right), strings.Join(rights, ", "))
		}
	}
	switch {
	case name == "" || strings.ContainsAny(name, "/ "):
		return g, fmt.Errorf("%q names no group: write NAME=RIGHT, as in lab=run", clip(text))
	case path == "":
		g.Path = filepath.Join(groupSockets, name+".sock")
	case !filepath.IsAbs(path):
		return g, fmt.Errorf("%q is not the absolute path of a socket", clip(path))
	}
	return g, nil
}

// Listen listens at the group's socket, which only the group and this process's user can open.
func (g *Group) Listen() (*Socket, error) {
	number, err := strconv.Atoi(g.Name)
	if err != nil {
		known, err := user.LookupGroup(g.Name)
		if errors.As(err, new(user.UnknownGroupError)) {
			return nil, fmt.Errorf("--group %s: this machine has no such group: make it, or give the number of one", clip(g.Name))
		}
		if err != nil {
			return nil, fmt.Errorf("group %s: %w", g.Name, err)
		}
		if number, err = strconv.Atoi(known.Gid); err != nil {
			return nil, fmt.Errorf("group %s: %w", g.Name, err)
		}
	}
	const (
		others = 0o022 // may write
		forAll = 0o755
	)
	dir := filepath.Dir(g.Path)
	if err := os.MkdirAll(dir, forAll); err != nil {
		return nil, fmt.Errorf("group %s: %w", g.Name, err)
	}
	info, err := os.Stat(dir)
	if err == nil && info.Mode()&others != 0 && info.Mode()&os.ModeSticky == 0 {
		err = fmt.Errorf("other users can replace files in %s: choose another place for its socket", dir)
	}
	if err != nil {
		return nil, fmt.Errorf("group %s: %w", g.Name, err)
	}
	s, err := Listen(g.Path)
	if err != nil {
		return nil, err
	}
	const groupToo = 0o660
	if err := errors.Join(os.Lchown(g.Path, -1, number), os.Chmod(g.Path, groupToo)); err != nil {
		return nil, errors.Join(fmt.Errorf("group %s: %w", g.Name, err), s.Close())
	}
	s.Listener = peerListener{s.Listener}
	return s, nil
}

// A peerListener has connections whose remote address is the number of the user at the other end.
type peerListener struct{ net.Listener }

// Accept implements net.Listener.
func (l peerListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if uid, err := peerOf(c); err == nil {
			return peerConn{c, peerUser(uid)}, nil
		}
		c.Close()
	}
}

type peerConn struct {
	net.Conn
	user peerUser
}

// RemoteAddr implements net.Conn.
func (c peerConn) RemoteAddr() net.Addr { return c.user }

type peerUser uint32

// Network implements net.Addr.
func (peerUser) Network() string  { return "user" }
func (u peerUser) String() string { return strconv.FormatUint(uint64(u), 10) }

// A localUser is the one that a request at a group's socket comes from.
type localUser struct {
	name  string // as command.Submitter has it
	right Right
}

type localUserKey struct{}

// userOf returns the user that a request comes from; nil: the node's own, or another member.
func userOf(r *http.Request) *localUser {
	u, _ := r.Context().Value(localUserKey{}).(*localUser)
	return u
}

// NewGroupGuard returns the guard of a group's socket. submitter returns the name of a user by its number.
func NewGroupGuard(right Right, submitter func(uid uint32) string) *Guard {
	return &Guard{right: right, submitter: submitter}
}

// identify returns a request with its user.
func (g *Guard) identify(r *http.Request) *http.Request {
	uid, err := strconv.ParseUint(r.RemoteAddr, 10, 32)
	if err != nil {
		return r // checkUser refuses it
	}
	return r.WithContext(context.WithValue(r.Context(), localUserKey{}, &localUser{g.submitter(uint32(uid)), g.right}))
}

// seenPaths are those that a group may read, beside those of jobs.
var seenPaths = []string{"/", "/metrics", "/" + Version + "/node", "/" + Version + "/nodes", "/" + Version + "/work", "/" + Version + "/watch", "/" + Version + "/explain", "/" + Version + "/steals", "/" + Version + "/runs", activityPath, failuresPath, historyPath, usagePath}

// checkUser returns why a user's request is refused. For the owner of a job see mayTouch.
func (g *Guard) checkUser(r *http.Request) error {
	needs := Right(0)
	_, verb := jobPath(r)
	job := strings.HasPrefix(r.URL.Path, "/"+Version+"/jobs/")
	switch read := r.Method == http.MethodGet || r.Method == http.MethodHead; {
	case userOf(r) == nil:
	case read && (job || r.URL.Path == "/"+Version+"/jobs" || slices.Contains(seenPaths, r.URL.Path)), job && verb == "wait":
		needs = RightSee
	case r.URL.Path == "/"+Version+"/jobs", job && verb != "take":
		needs = RightRun
	case r.URL.Path == "/"+Version+"/cordon":
		needs = RightSteer
	}
	switch {
	case needs == 0:
		return &Error{http.StatusForbidden, "this is not for the sockets of groups", ReasonForbidden, "ask at the node's own socket, as its user"}
	case needs > g.right:
		return &Error{http.StatusForbidden, fmt.Sprintf("your group may %s here, and this needs the right to %s", rights[g.right-1], rights[needs-1]), ReasonForbidden, "the node's user gives it: filch up --group NAME=" + rights[needs-1]}
	}
	return nil
}

// mayTouch returns why a user may not do something with a job, or read its outputs.
func (s *Server) mayTouch(r *http.Request, id, verb string) error {
	u := userOf(r)
	if u == nil || u.right == RightSteer || verb == "" || verb == "wait" {
		return nil
	}
	owner, err := s.jobs.Owner(id)
	if err == nil && owner != u.name {
		name, _, _ := strings.Cut(owner, ":")
		err = &Error{http.StatusForbidden, fmt.Sprintf("job %s is of %s, and not yours", clip(id), name), ReasonForbidden, "with the right to steer you could do that with all jobs"}
	}
	return err
}

// staysHere returns why a user's request is not passed on to another member, which would take it for one of this node's user.
func staysHere(r *http.Request) error {
	u := userOf(r)
	if _, verb := jobPath(r); u == nil || r.Method != http.MethodPost || verb == "wait" || u.right == RightSteer && r.URL.Path != "/"+Version+"/jobs" {
		return nil
	}
	return &Error{http.StatusForbidden, "requests of a group are not passed on to other nodes", ReasonForbidden, "leave out --home, or ask on that machine"}
}
