package machine

import (
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/filchsched/filch/internal/carry/view/tree"
)

// This file has the rules for --allow-state. A state path holds the files that a program keeps for itself, such as a
// history or a profile. Members may read it, and their changes to it are discarded like those to a cache. The project
// and the paths that the user has named keep their own rights within it.

// statePrefix marks the results of State.
const statePrefix = "state:"

// State returns the entry of Project.Show that lets other machines read a path, and discards their changes to it.
func State(path string) string { return statePrefix + path }

// HasState reports whether show, a value of Project.Show, has a result of State.
func HasState(show []string) bool {
	return slices.ContainsFunc(show, func(entry string) bool { return strings.HasPrefix(entry, statePrefix) })
}

// systemBusSocket is where desktop programs look for optional services when they start.
const systemBusSocket = "/run/dbus/system_bus_socket"

// findSession records the user's runtime directory and SSH agent.
func (s *projectRules) findSession(vars *variables) {
	s.runtimeDir, s.agentSocket = realPath(vars.get("XDG_RUNTIME_DIR")), vars.get("SSH_AUTH_SOCK")
	if !path.IsAbs(s.runtimeDir) || s.isTooBroad(s.runtimeDir) {
		s.runtimeDir = "/run/user/" + strconv.Itoa(os.Geteuid())
	}
}

// addState makes an absolute path a state path, and gives each command an empty runtime directory.
func (s *projectRules) addState(given string) {
	at := realPath(given)
	s.statePaths[at] = true
	if hasSecretName(given, true) || hasSecretName(given, false) { // the target of a link may have any name
		s.emptyStatePaths[at] = true
	}
	for up := path.Dir(at); !s.isTooBroad(up) && !s.mayChange(up, tree.TypeFolder); up = path.Dir(up) {
		s.cacheParents[up] = true
	}
	s.statePaths[s.runtimeDir], s.emptyStatePaths[s.runtimeDir] = true, true
}

func hasSecretName(at string, isDir bool) bool {
	return secretComponentIndex(strings.Split(at, "/"), isDir) >= 0
}

// isState reports whether a path is within a state path, and neither in the project nor named by the user.
func (r *rules) isState(at string) bool {
	if len(r.statePaths) == 0 || r.showAll {
		return false
	}
	state := enclosingDir(r.statePaths, at)
	if state == "" || r.namedAncestor(at) != "" {
		return false
	}
	top, rights := r.enclosingArea(at)
	isInProject := rights&mayWrite != 0 && rights&mayRead != 0
	hasOwnRule := rights&readOnly != 0 && len(top) > len(state)
	return !isInProject && !hasOwnRule
}

// isDiscarded reports whether a change to a path stays on the node that made it because of --allow-state.
func (r *rules) isDiscarded(at string) bool { return r.isState(at) && !r.leadsToUserPath(at) }

// leadsToUserPath reports whether a directory contains the project or a path that the user has named.
func (r *rules) leadsToUserPath(dir string) bool {
	for named := range r.namedPathCounts {
		if isWithin(dir, named) {
			return true
		}
	}
	for area, rights := range r.areas {
		if rights&(mayWrite|namedReadOnly) != 0 && area != dir && isWithin(dir, area) {
			return true
		}
	}
	return false
}

// accessToState returns the rights to a path for which isState is true.
func (r *rules) accessToState(at string, isDir bool) access {
	switch {
	case !hasSecretName(at, isDir) && enclosingDir(r.emptyStatePaths, at) == "":
		return mayList | mayRead
	case r.leadsToUserPath(at):
		return 0 // an empty directory would hide that path
	}
	return perMachine | mayList
}

// isSessionSocket reports whether --allow-state hides a socket, because a program would take it for a running copy of
// itself or for its desktop. Other sockets belong to services, and a command that connects to one runs at home.
func (s *projectRules) isSessionSocket(at string, isOwnedByUser bool) bool {
	if at == s.agentSocket || s.namedAncestor(at) != "" || isWithin(s.projectRoot, at) {
		return false
	}
	isTemporary := isWithin("/tmp", at) || isWithin("/var/tmp", at) || isWithin(s.runtimeDir, at)
	return at == systemBusSocket || s.isState(at) || isOwnedByUser && isTemporary
}
