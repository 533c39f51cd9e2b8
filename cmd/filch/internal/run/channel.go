package run

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
)

// A channelDir is the value of the hidden flag --python-channel: the temporary directory of the Python program that has started
// the run. Each command's standard input leads to a socket in it; see node/carry/channel.
type channelDir string

const channelDirPrefix = "filch-python-"

func (d channelDir) socket() string { return filepath.Join(string(d), "channel") }

// dial returns the standard input for a local command.
func (d channelDir) dial() (*os.File, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: d.socket(), Net: "unix"})
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.File()
}

// watchProgram calls stop when the program closes its socket or dies. The caller must call end after the run, which then
// removes the directory. It does nothing without the flag.
func (d channelDir) watchProgram(stop func()) (end func(), err error) {
	if d == "" {
		return func() {}, nil
	}
	if !strings.HasPrefix(filepath.Base(string(d)), channelDirPrefix) {
		return nil, errors.New("--python-channel is only for filch's Python library")
	}
	conn, err := net.Dial("unix", d.socket())
	if err != nil {
		return nil, fmt.Errorf("cannot reach the Python program: %w", err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
			stop()
		}
	}()
	return func() {
		conn.Close()
		<-ended
		_ = os.RemoveAll(string(d)) // a program that is alive tries again
	}, nil
}
