//go:build system

package node

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/testbed/steady"
)

// TestATaskWhoseDeviceIsInUseWaits: while another program of the machine has the device, no answer says that the task
// runs, and each says why it waits.
func TestATaskWhoseDeviceIsInUseWaits(t *testing.T) {
	t.Parallel()
	device := fmt.Sprintf("arm-%d", os.Getpid())
	t.Cleanup(func() {
		for _, dir := range []string{"/run/lock", "/tmp"} {
			os.Remove(filepath.Join(dir, "filch-"+device+"-4.lock"))
		}
	})
	n, err := Start(t.Context(), Config{Workers: 1, Has: []string{device + "=4-4"}})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Drain(context.Background())
	one := task.Resources{Named: []task.Need{{Name: device, Amount: task.One}}}
	_, free, err := proc.Hold(t.Context(), &one, n.config.supplies)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { free() }()
	j, err := n.SubmitCommands(t.Context(), CommandJob{
		Common: Common{Needs: []string{device + "=1"}}, Dir: t.TempDir(), Umask: -1,
		Commands: []Command{{Argv: []string{"true"}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	why := device + ": 1 of 1 are in use by other programs on this machine"
	var v control.JobDetail
	steady.Until(t, "the job waits for the device", func() bool {
		if v, err = (api{n}).Job(t.Context(), j.ID.String(), 0, 1); err != nil {
			t.Fatal(err)
		}
		return strings.Contains(v.Waits, why)
	}, &v)
	if v.Running != 0 || v.Page[0].State != control.TaskWaiting {
		t.Errorf("%d run, and the task is %s", v.Running, v.Page[0].State)
	}
	e, err := n.Explain(t.Context(), j.ID.String()+"/0")
	story := strings.Join(e.Story, "\n")
	if err != nil || e.State != control.TaskWaiting || !strings.Contains(story, "waiting: "+why) {
		t.Errorf("%s, %v:\n%s", e.State, err, story)
	}
	free()
	free = func() {}
	if err := j.Wait(t.Context()); err != nil || j.Counts().Done != 1 {
		t.Errorf("%v: %+v", err, j.Counts())
	}
}
