//go:build system

package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

// A browser is a headless Chromium with one tab, steered over pipes by its DevTools protocol.
type browser struct {
	in       *os.File
	out      *bufio.Reader
	outPipe  *os.File // the pipe that out reads, for deadlines
	session  string
	last     int
	troubles []string // errors of scripts, refused requests and what the policy has stopped
}

// startBrowser starts the Chromium of this machine with a profile of its own, or skips the test.
func startBrowser(t *testing.T) *browser {
	t.Helper()
	program := ""
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil && program == "" {
			program = path
		}
	}
	steady.Needs(t, steady.Feature("chromium", program != ""))
	profile, err := os.MkdirTemp("", "browser")
	if err != nil {
		t.Fatal(err)
	}
	c := exec.Command(program, "--headless=new", "--remote-debugging-pipe", "--disable-gpu", "--no-first-run", "--disable-background-networking", "--user-data-dir="+profile, "about:blank")
	if os.Geteuid() == 0 || !hasUserNamespaces() {
		c.Args = append(c.Args, "--no-sandbox") // its sandbox works neither for root nor without user namespaces
	}
	commands, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	out, answers, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	c.ExtraFiles = []*os.File{commands, answers} // 3 and 4, as it expects
	c.Env = append(os.Environ(), "HOME="+profile)
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	commands.Close()
	answers.Close()
	b := &browser{in: in, out: bufio.NewReader(out), outPipe: out}
	t.Cleanup(func() {
		timer := time.AfterFunc(steady.Patience, func() { c.Process.Kill() })
		defer timer.Stop()
		out.SetReadDeadline(time.Now().Add(steady.Patience))
		fmt.Fprint(in, `{"id":0,"method":"Browser.close"}`+"\x00")
		in.Close()
		io.Copy(io.Discard, b.out) // until all of its processes have ended
		c.Wait()
		out.Close()
		os.RemoveAll(profile)
	})
	var targets struct {
		TargetInfos []struct{ TargetID, Type string }
	}
	b.call(t, "Target.getTargets", nil, &targets)
	for _, target := range targets.TargetInfos {
		if target.Type == "page" && b.session == "" {
			var attached struct{ SessionID string }
			b.call(t, "Target.attachToTarget", map[string]any{"targetId": target.TargetID, "flatten": true}, &attached)
			b.session = attached.SessionID
		}
	}
	for _, domain := range []string{"Page", "Runtime", "Log"} {
		b.call(t, domain+".enable", nil, nil)
	}
	return b
}

// call has the browser do something, and decodes the result into one.
func (b *browser) call(t *testing.T, method string, params map[string]any, result any) {
	t.Helper()
	b.last++
	q := map[string]any{"id": b.last, "method": method, "params": params}
	if b.session != "" {
		q["sessionId"] = b.session
	}
	text, err := json.Marshal(q)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.in.Write(append(text, 0)); err != nil {
		t.Fatal(err)
	}
	b.outPipe.SetReadDeadline(time.Now().Add(steady.Patience))
	for {
		text, err := b.out.ReadBytes(0)
		if err != nil {
			t.Fatalf("%s: the browser does not answer: %v", method, err)
		}
		var a struct {
			ID            int
			Method        string
			Params        json.RawMessage
			Result, Error json.RawMessage
		}
		if err := json.Unmarshal(text[:len(text)-1], &a); err != nil {
			t.Fatal(err)
		}
		switch {
		case a.Method == "Runtime.exceptionThrown", a.Method == "Log.entryAdded", a.Method == "Runtime.consoleAPICalled":
			b.troubles = append(b.troubles, string(a.Params))
		case a.ID != b.last:
		case a.Error != nil:
			t.Fatalf("%s: %s", method, a.Error)
		default:
			if result != nil {
				if err := json.Unmarshal(a.Result, result); err != nil {
					t.Fatal(err)
				}
			}
			return
		}
	}
}

// eval returns the value of an expression of JavaScript in the page, or of its promise.
func (b *browser) eval(t *testing.T, script string) any {
	t.Helper()
	var is struct {
		Result           struct{ Value any }
		ExceptionDetails json.RawMessage
	}
	b.call(t, "Runtime.evaluate", map[string]any{"expression": script, "awaitPromise": true, "returnByValue": true}, &is)
	if is.ExceptionDetails != nil {
		t.Fatalf("%s: %s", script, is.ExceptionDetails)
	}
	return is.Result.Value
}

// shows waits until the text of an element contains something.
func (b *browser) shows(t *testing.T, element, text string) {
	t.Helper()
	has := fmt.Sprintf("document.querySelector(%q)?.textContent || ''", element)
	var is string
	steady.Until(t, fmt.Sprintf("%s shows %q", element, text), func() bool {
		is, _ = b.eval(t, has).(string)
		return strings.Contains(is, text)
	}, &is)
}

// size makes the window so wide, and 720 px high.
func (b *browser) size(t *testing.T, width int) {
	t.Helper()
	b.call(t, "Emulation.setDeviceMetricsOverride", map[string]any{"width": width, "height": 720, "deviceScaleFactor": 1, "mobile": false}, nil)
}

// press presses keys, by their names in the DOM.
func (b *browser) press(t *testing.T, keys ...string) {
	t.Helper()
	for _, key := range keys {
		down := map[string]any{"type": "keyDown", "key": key, "code": key}
		switch {
		case key == "Enter":
			down["text"], down["windowsVirtualKeyCode"] = "\r", 13
		case key == "Tab":
			down["windowsVirtualKeyCode"] = 9
		case key == "Escape":
			down["windowsVirtualKeyCode"] = 27
		case len(key) == 1:
			down["text"] = key
		}
		b.call(t, "Input.dispatchKeyEvent", down, nil)
		b.call(t, "Input.dispatchKeyEvent", map[string]any{"type": "keyUp", "key": key, "code": key}, nil)
	}
}

// click clicks the first button or link with a text inside an element.
func (b *browser) click(t *testing.T, inside, text string) {
	t.Helper()
	script := fmt.Sprintf("[...document.querySelectorAll(%q)].flatMap(e => [...e.querySelectorAll('button, a')]).find(e => e.textContent.trim() === %q)", inside, text)
	// The page is redrawn at any time, so one script both finds the button and clicks it.
	clicked := func() bool { return b.eval(t, "(e => { e?.click(); return Boolean(e) })("+script+")") == true }
	steady.Until(t, fmt.Sprintf("%s has a button %q", inside, text), clicked, func() any {
		return b.eval(t, fmt.Sprintf("document.querySelector(%q)?.innerText", inside))
	})
}
