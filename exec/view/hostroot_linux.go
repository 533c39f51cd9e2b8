package view

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view/holder"
)

// This file has commands see this machine with a folder of the home in it, instead of all of the home's.

// At has commands see this machine, with the home's files at an absolute path, which need not exist here. What else is there they do not see. If programs need
// any of that, as in / or /home, they find there the working directory and the outermost folders with files. At is for before the first Run.
func (v *View) At(path string) { v.mountPoint = filepath.Clean(path) }

// fallbackMountPoint is where commands find the home's files if programs need what this machine has in their working directory, as in /tmp, or if there is no room for them.
const fallbackMountPoint = "/filch"

// mountRoot returns the namespaces in which a command sees the home's files, and their path there; "": they are its root.
func (v *View) mountRoot(layers []string, n string, c *proc.Command, res *Result) (namespaces []*os.File, at string, err error) {
	if v.mountPoint == "" {
		namespaces, err = v.holder.Root(layers, n)
		return namespaces, "", err
	}
	if needed := holder.Hides(c.Dir); needed != "" {
		err = fmt.Errorf("mounting the job's files would hide this machine's %s, which commands need", needed)
	} else {
		namespaces, err = v.holder.Among(layers, n, v.mountPoint, c.Dir)
	}
	if err == nil || errors.Is(err, ErrGone) {
		return namespaces, strings.TrimSuffix(v.mountPoint, "/"), err
	}
	res.Aside = err
	dir, err := filepath.Rel(v.mountPoint, c.Dir)
	if err == nil {
		c.Dir = filepath.Join(fallbackMountPoint, dir)
		namespaces, err = v.holder.Among(layers, n, fallbackMountPoint, c.Dir)
	}
	return namespaces, fallbackMountPoint, err
}

// Plain returns an ordinary folder that RunPlain shows instead of the home's files. The caller makes it.
func (v *View) Plain() string { return filepath.Join(v.dir, holder.Plain) }

// RunPlain is Run for a command that does what no overlay can: see the Needs of a Result. The folder Plain has all files of the home, and the caller looks
// there for changes. before is what was there, by path. appended reports whether the command has only appended to a file.
func (v *View) RunPlain(ctx context.Context, r *proc.Runner, c proc.Command, before map[string]Entry) (res Result, appended func(path string) bool) {
	namespaces, at, err := v.mountRoot([]string{holder.Plain}, "", &c, &res)
	if err != nil {
		return failedResult(err), nil
	}
	defer namespaces[len(namespaces)-1].Close()
	v.prepareCommand(&c, namespaces)
	c.Watch.Filter = appendFilter()
	a := &appendTracker{upperDir: v.Plain(), initialFiles: before, sizeByPath: make(map[string]int64)}
	if err := v.execute(ctx, r, c, nil, a, at, &res); err != nil {
		res.fail(err)
	}
	return res, func(path string) bool { return a.isAppendOnly("/" + path) }
}
