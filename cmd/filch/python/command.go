package python

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/spf13/cobra"
)

const help = `Run python3 with filch's library, so that a script can "import filch" with nothing installed:

  import filch

  with filch.Executor() as pool:
      scores = list(pool.map(train, seeds))

The calls run on all nodes, with your Python, your packages and your files. The other machines need only filch. After
"import filch.joblib", joblib and scikit-learn can use the backend "filch".

All other arguments go to Python. To use another interpreter than the python3 in your PATH, set FILCH_PYTHON.`

// NewCmd returns the command "filch python".
func NewCmd() *cobra.Command {
	c := &cobra.Command{
		Use:   "python [SCRIPT [ARGUMENT...]]",
		Short: "Run a Python script whose function calls use the cluster",
		Long:  help,
		Example: `  filch python train.py
  pip install "$(filch python --wheel)"`,
		DisableFlagParsing: true, // Python has flags of its own
		RunE:               run,
	}
	c.Flags().Bool("wheel", false, "write the package for pip, which notebooks and editors need, and print its path")
	c.Flags().Bool("path", false, "print the directory that contains the library")
	return c
}

func run(c *cobra.Command, args []string) error {
	first := cmp.Or(args...)
	if first == "-h" || first == "--help" {
		return c.Help()
	}
	dir, err := unpack()
	if err != nil {
		return fmt.Errorf("cannot unpack the Python library: %w: set XDG_CACHE_HOME to a directory that you can write", err)
	}
	switch first {
	case "--path":
		_, err := fmt.Fprintln(c.OutOrStdout(), dir)
		return err
	case "--wheel":
		args = []string{filepath.Join(dir, "filch_wheel.py")}
	}
	return execPython(dir, args)
}

// execPython replaces this process with Python.
func execPython(libraryDir string, args []string) error {
	interpreter, err := exec.LookPath(cmp.Or(os.Getenv("FILCH_PYTHON"), "python3"))
	if err != nil {
		return fmt.Errorf("%w: install Python 3.9 or newer on this machine, or set FILCH_PYTHON to its path", err)
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	searchPath := libraryDir
	if others := os.Getenv("PYTHONPATH"); others != "" {
		searchPath += string(os.PathListSeparator) + others
	}
	if err := cmp.Or(os.Setenv("PYTHONPATH", searchPath), os.Setenv("FILCH_PROGRAM", self)); err != nil {
		return err
	}
	return syscall.Exec(interpreter, append([]string{interpreter}, args...), os.Environ())
}
