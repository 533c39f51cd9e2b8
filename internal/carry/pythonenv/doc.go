// Package pythonenv finds the Python environments that a command may use, and the files that they consist of. It reads
// their metadata, and runs nothing.
//
//	r := pythonenv.Reader{Dir: dir, Getenv: os.Getenv, ...}
//	for _, prefix := range append(r.Ambient(), r.NamedBy(words)...) {
//		contents := r.Read(prefix) // the interpreter, its data and the editable packages
//	}
//
// An environment is a virtual environment, a conda environment or an installation of Python, and is identified by its
// prefix, the directory that contains bin and lib. find.go locates environments, environment.go lists their parts, and
// editable.go follows .pth files, .start files and import finders to the packages that are installed from elsewhere.
// uv.go and meson.go know the directories of these two tools.
//
// # Editable installs
//
// Of a directory that an editable install names, the result has the packages and modules that its project declares, with the data
// files inside these packages. Of a namespace package, or a package that is also the root of its project, it has only the code.
// If no project declares anything, as with pdm-backend's defaults or a handwritten .pth file, it has the packages and modules in
// the directory. A line with a relative path is ignored, and so is one that names HOME or a general directory.
//
// # What is trusted
//
// The caller shares the results with other nodes, and these nodes can often write to the environment, because .venv lies in
// the project. Each file that leads out of an environment is therefore believed only if no result of a remote command has
// written it (results.go), and a symbolic link only if no result has created it. Which packages a directory provides is
// read in that directory, and never from the dist-info in the environment.
//
// # Rejected alternatives
//
//   - Asking the interpreter for sys.path: it takes tens of milliseconds, and runs code from .pth files.
//   - Forbidding results to write these files: remote commands could no longer create environments, as tox does.
//   - Recording the contents of untrusted files: reinstalling a package writes the same text, and must restore the trust.
//   - Sharing an environment when a command first asks for it: the command would choose what is shared.
package pythonenv
