package differential

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
)

// An actor and the test exchange JSON values. The actor sends a greeting, and then answers each request with a Result
// until it is told to exit.
type (
	greeting struct {
		Role      string
		Directory identity // of the actor's working directory, which shows whether it runs at home
	}
	request struct {
		Op      Op
		Attempt int // with Exit, the number that the actor prints
	}
)

// An identity tells a directory from its copies and from views of it.
type identity struct{ Device, Inode uint64 }

func identify(dir string) (identity, error) {
	var st syscall.Stat_t
	err := syscall.Stat(dir, &st)
	return identity{uint64(st.Dev), st.Ino}, err
}

// Role returns the argument that makes an actor play a program of the scenario in the subdirectory dir.
func Role(dir string, program int) string { return fmt.Sprintf("%s/%d", dir, program) }

// Act is the actor's side of a connection. It performs the operations that it is sent, and finally prints the index of
// its attempt. Like a real program, it fails if an operation has returned ESTALE, which local files never do.
func Act(conn io.ReadWriter, role string) error {
	directory, err := identify(".")
	if err != nil {
		return err
	}
	in, out := json.NewDecoder(conn), json.NewEncoder(conn)
	process := Process{Dir: filepath.Dir(role)}
	var stale error
	for err = out.Encode(greeting{role, directory}); err == nil; {
		var r request
		if err := in.Decode(&r); err != nil {
			return err
		}
		if r.Op.Kind == Exit {
			_, err := fmt.Fprint(os.Stdout, r.Attempt)
			return cmp.Or(err, stale)
		}
		result := process.Do(r.Op)
		if result.Err == "ESTALE" {
			stale = fmt.Errorf("%v: %w", r.Op, syscall.ESTALE)
		}
		err = out.Encode(result)
	}
	return err
}

// Direct is the test's side of a connection. find returns the play and the program of a role, or nil if there is none.
// Direct returns when the actor has been told to exit or has been killed.
func Direct(conn io.ReadWriter, find func(role string) (*Play, int)) {
	in, out := json.NewDecoder(conn), json.NewEncoder(conn)
	var g greeting
	if in.Decode(&g) != nil {
		return
	}
	play, program := find(g.Role)
	if play == nil {
		return
	}
	home, err := identify(filepath.Dir(play.dir))
	if err != nil {
		return
	}
	attempt := play.Perform(program, g.Directory != home, func(op Op) (r Result, err error) {
		if err = out.Encode(request{Op: op}); err == nil {
			err = in.Decode(&r)
		}
		return r, err
	})
	_ = out.Encode(request{Op{Kind: Exit}, attempt}) // fails if filch has killed the attempt
}
