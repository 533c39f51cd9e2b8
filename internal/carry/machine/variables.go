package machine

import (
	"strings"
	"sync"
)

// variables are the environment variables of a project's commands. They remember which of them the rules depend on.
type variables struct {
	mu      sync.Mutex
	values  map[string]string
	wasRead map[string]bool
}

func newVariables(env []string) *variables {
	return &variables{values: parseEnvironment(env), wasRead: make(map[string]bool)}
}

func parseEnvironment(env []string) map[string]string {
	values := make(map[string]string, len(env))
	for _, entry := range env {
		name, value, _ := strings.Cut(entry, "=")
		values[name] = value
	}
	return values
}

// get returns the value of a variable, or "" if it is not set.
func (v *variables) get(name string) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.wasRead[name] = true
	return v.values[name]
}

// replace switches to another environment, and returns true, unless that has another value for a variable that was read.
func (v *variables) replace(env []string) bool {
	values := parseEnvironment(env)
	v.mu.Lock()
	defer v.mu.Unlock()
	for name := range v.wasRead {
		if values[name] != v.values[name] {
			return false
		}
	}
	v.values = values
	return true
}
