package carry

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/filchsched/filch/exec/proc"
	"github.com/filchsched/filch/exec/view"
	"github.com/filchsched/filch/node/machine"
	"github.com/filchsched/filch/steal/core"
)

// slowPeer returns a peer that needs ten seconds to reach the home f.
func slowPeer(f *Folder) *Sandboxes {
	return &Sandboxes{Name: "n1", Dial: func(ctx context.Context, _ string, _ Key) (io.ReadWriteCloser, error) {
		select {
		case <-time.After(10 * time.Second):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		here, there := net.Pipe()
		go func() {
			defer there.Close()
			_ = f.Serve(there)
		}()
		return here, nil
	}}
}

// TestASlowHomeLearnsOfEveryReturn checks that the user's notice does not depend on a quick answer.
func TestASlowHomeLearnsOfEveryReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := folder(t, map[string]string{"db": ""})
		var got []string
		f.WhenReturned(func(back Return) { got = append(got, back.Reason) })
		f.WhenInUse(func(c *ConflictError) { got = append(got, c.Path) })
		s := slowPeer(f)
		s.reportSendBack(t.Context(), Place{}, &proc.Failure{Op: core.AtHome, Err: errors.New("a: a reason")})
		client := &homeClient{dial: func(ctx context.Context, key Key) (io.ReadWriteCloser, error) { return s.Dial(ctx, "", key) }}
		defer client.close()
		newMachineClient(client, t.TempDir()).resultIfInUse(t.Context(), &proc.Result{}, &view.Need{Why: errInUse}, "db")
		if want := []string{"a: a reason", "db"}; !slices.Equal(got, want) {
			t.Errorf("the home was told of %q, want %q", got, want)
		}
	})
}

// TestLostResultsAreReported runs a command that creates a path which is too long for the peer to collect.
func TestLostResultsAreReported(t *testing.T) {
	n := newSeeing(t, t.TempDir(), nil)
	var got []Return
	n.folder.WhenReturned(func(back Return) { got = append(got, back) })
	res := n.run(t, "mkdir -p "+strings.Repeat(strings.Repeat("d", 200)+"/", 21), nil)
	if len(got) != 1 || !got[0].IsNodeFailure || !strings.HasPrefix(got[0].Reason, "node n1: cannot collect") {
		t.Errorf("the home was told of %.200v after the error %.200v", got, res.Err)
	}
}

// TestAttributeToolsRunAtHome starts a program named setfacl, which would see no ACL on another node.
func TestAttributeToolsRunAtHome(t *testing.T) {
	files := map[string]string{"bin/setfacl": "#!/bin/sh\n", "script": "setfacl -b a", "doc/setfacl": "text"}
	inModes(t, files, allModes, func(h *checking) {
		h.must(os.Chmod(h.dir+"/bin/setfacl", 0o755))
		const reason = "setfacl: the program works on ACLs"
		h.reruns("PATH=bin:$PATH; setfacl -b a", nil, reason)
		if h.at.Env != nil {
			h.reruns("PATH=bin:$PATH; . ./script", nil, reason)
		}
		h.prints("cat doc/setfacl", "text")
		if len(h.reasons) == 0 || !strings.Contains(h.reasons[0], reason) {
			h.t.Errorf("the home was told of %q", h.reasons)
		}
	})
}

// TestReadsAndWritesAreAdvisedTogether stops a command that has already created a file which it may not create.
func TestReadsAndWritesAreAdvisedTogether(t *testing.T) {
	n := newSeeing(t, t.TempDir(), nil)
	home := t.TempDir()
	write(t, home, map[string]string{"in/a": "1", "res/old": ""})
	m, err := machine.Open(machine.Project{Dir: n.dir, Env: []string{"HOME=" + home}})
	if err != nil {
		t.Fatal(err)
	}
	n.folder.See(m, false)
	res := n.run(t, fmt.Sprintf("echo >here; cat %s/in/a >%[1]s/res/a", home), nil)
	advice := fmt.Sprintf("--show %s/in --show %[1]s/res ", home)
	if want := []string{home + "/in/a", home + "/res/a"}; !slices.Equal(n.needs, want) || !strings.Contains(fmt.Sprint(res.Err), advice) {
		t.Errorf("the command needs %q, want %q: %v", n.needs, want, res.Err)
	}
}

// TestSetIDFilesAreNotCalledPrivate checks the reason for files that no --show would make available.
func TestSetIDFilesAreNotCalledPrivate(t *testing.T) {
	inModes(t, map[string]string{"a": "1", "b": "1"}, []string{machineMode}, func(h *checking) {
		h.must(os.Chmod(h.dir+"/b", fs.ModeSetgid|0o755))
		h.reruns("chmod 4755 a", nil, "setuid or setgid")
		h.reruns("cat b", nil, "/b")
		for i, name := range []string{"a", "b"} {
			if len(h.needs) > 0 || len(h.reasons) != 2 || !strings.HasPrefix(h.reasons[i], filepath.Join(h.dir, name)+": the file is setuid or setgid") {
				h.t.Errorf("%s: the home was told of the needs %q and the reasons %q", name, h.needs, h.reasons)
			}
		}
	})
}

// TestDirectoryModeNamesRelativePaths checks that a reason does not show the directory as the root of the file system.
func TestDirectoryModeNamesRelativePaths(t *testing.T) {
	inModes(t, nil, []string{onDemand}, func(h *checking) { h.reruns("mkfifo p", nil, core.AtHome+": p: ") })
}

// TestAReaderIsNotCalledAWriter checks the error of a command that cannot be restarted at home.
func TestAReaderIsNotCalledAWriter(t *testing.T) {
	inModes(t, map[string]string{"a": "1"}, []string{machineMode}, func(h *checking) {
		h.pinned = true
		h.open("a", os.O_RDONLY)
		h.reruns("echo 2 >a", nil, `"a" is locked or open in another process`)
	})
}
