package compose

import (
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/filchsched/filch/gossip/identity"
)

// dataDir is the data directory of a node, in its container.
const dataDir = "/node/data"

// dockerfile makes an image of the files in root/. The image contains no system, and a shell only if Parts has one.
const dockerfile = generatedHeader + `FROM scratch
COPY root/ /
ENV PATH=/bin HOME=/tmp FILCH_DATA_DIR=` + dataDir + `
ENTRYPOINT ["/bin/filch"]
CMD ["up"]
`

// dockerignore keeps the token and the shared files out of the build context that the engine gets.
const dockerignore = generatedHeader + "*\n!root\n!Dockerfile\n"

// Parts are the programs in the image, each a static executable file of Linux for the engine's architecture.
type Parts struct {
	Filch    string
	Busybox  string   // if empty, the image has no shell
	Programs []string // further programs, installed in /bin under their base names
}

// Write writes a testbed into a directory: the compose file, the image's build context, the configuration of
// Prometheus and Grafana, the shared directory, and the token for Prometheus, unless there is one already.
// It refuses a directory with other files in it. arch is the engine's architecture in Go's terms; "" is not
// checked.
func (p *Plan) Write(dir string, parts Parts, arch string) error {
	if err := p.Check(); err != nil {
		return err
	}
	if err := parts.check(arch); err != nil {
		return err
	}
	if err := checkOverwritable(dir); err != nil {
		return err
	}
	if err := os.RemoveAll(filepath.Join(dir, "root")); err != nil {
		return err
	}
	for _, f := range []struct {
		name, text string
	}{
		{FileName, string(p.File())},
		{".env", p.dotEnv()},
		{"Dockerfile", dockerfile},
		{".dockerignore", dockerignore},
		{"metrics/prometheus.yml", string(p.Scrape())},
		{"metrics/grafana/datasources/testbed.yml", grafanaDataSource},
		{"metrics/grafana/dashboards/testbed.yml", grafanaDashboards},
		{"metrics/grafana/dashboards/filch.json", string(Dashboard)},
	} {
		if err := writeFile(filepath.Join(dir, f.name), f.text, 0o644); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(filepath.Join(dir, "files"), 0o755); err != nil {
		return err
	}
	if err := ensureToken(dir); err != nil {
		return err
	}
	if err := p.chownNodeFiles(dir); err != nil {
		return err
	}
	return parts.writeImageFiles(filepath.Join(dir, "root"))
}

// dotEnv returns the file .env, which gives compose the name of the project.
func (p *Plan) dotEnv() string { return generatedHeader + "COMPOSE_PROJECT_NAME=" + p.Project + "\n" }

// Caller returns the UID:GID of this process. It is the default user of the nodes, which would otherwise create files
// that belong to root.
func Caller() string { return fmt.Sprintf("%d:%d", max(os.Getuid(), 0), max(os.Getgid(), 0)) }

// chownNodeFiles makes the user of the nodes the owner of the files that they read and write: without capabilities, even
// root cannot bypass a file's mode.
func (p *Plan) chownNodeFiles(dir string) error {
	if p.User == Caller() && os.Getuid() != 0 {
		return nil
	}
	var uid, gid int
	if _, err := fmt.Sscanf(p.User, "%d:%d", &uid, &gid); err != nil {
		return fmt.Errorf("user %s: %w", p.User, err)
	}
	for _, name := range []string{"files", "token"} {
		if err := os.Chown(filepath.Join(dir, name), uid, gid); err != nil {
			return fmt.Errorf("user %s: cannot make this user the owner of the testbed's files, because only root can change a file's owner: %w", p.User, err)
		}
	}
	return nil
}

// FileName is the name of the compose file. Both versions of compose look for this name.
const FileName = "docker-compose.yml"

// checkOverwritable returns an error if a directory must not be overwritten.
func checkOverwritable(dir string) error {
	b, err := os.ReadFile(filepath.Join(dir, FileName))
	if err == nil && strings.HasPrefix(string(b), generatedHeader) {
		return nil
	}
	if err == nil {
		return fmt.Errorf("%s: this directory already has a %s that was not written by filch testbed; choose another directory", dir, FileName)
	}
	all, err := os.ReadDir(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return os.MkdirAll(dir, 0o755)
	case err != nil:
		return err
	case len(all) > 0:
		return fmt.Errorf("%s: the directory is not empty and does not contain a testbed: choose another directory", dir)
	}
	return nil
}

func writeFile(path, text string, mode fs.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(text), mode)
}

// ensureToken creates the token of the control API, unless it exists. token.env is written last, so its existence proves
// that both files exist.
func ensureToken(dir string) error {
	if about, err := os.Stat(filepath.Join(dir, "token.env")); err == nil && about.Mode().IsRegular() {
		return nil
	}
	token := identity.NewSecret().Encode()
	if err := writeFile(filepath.Join(dir, "token"), token, 0o600); err != nil {
		return err
	}
	return writeFile(filepath.Join(dir, "token.env"), "FILCH_CONTROL_TOKEN="+token+"\n", 0o600)
}

// check refuses programs that would not start in the image.
func (s *Parts) check(arch string) error {
	named := map[string]string{"filch": s.Filch, "busybox": s.Busybox}
	for _, path := range s.Programs {
		if other := named[filepath.Base(path)]; other != "" {
			return fmt.Errorf("%s and %s would have the same name in the container image: rename one of them", other, path)
		}
		named[filepath.Base(path)] = path
	}
	for _, path := range named {
		if path == "" {
			continue
		}
		if err := checkStatic(path, arch); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	return nil
}

// elfMachines maps Go's architecture names to ELF machine types, for every architecture that Docker runs on.
var elfMachines = map[string]elf.Machine{
	"386": elf.EM_386, "amd64": elf.EM_X86_64, "arm": elf.EM_ARM, "arm64": elf.EM_AARCH64, "riscv64": elf.EM_RISCV,
	"ppc64le": elf.EM_PPC64, "s390x": elf.EM_S390,
}

// checkStatic returns an error unless path is a static Linux executable for arch, which can run in an image without
// libraries.
func checkStatic(path, arch string) error {
	f, err := elf.Open(path)
	var format *elf.FormatError
	if errors.As(err, &format) || errors.Is(err, io.EOF) {
		return errors.New("the file is not a Linux executable")
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if want, known := elfMachines[arch]; known && f.Machine != want {
		return fmt.Errorf("the program is built for %v, but the Docker engine runs on %s; build Go programs with GOARCH=%[2]s", f.Machine, arch)
	}
	for _, segment := range f.Progs {
		if segment.Type == elf.PT_INTERP {
			return errors.New("the program needs shared libraries, which the image does not have; build Go programs with CGO_ENABLED=0, as \"make build\" does")
		}
	}
	return nil
}

// writeImageFiles creates the image's file system in root. The nodes create their data directory and scratch files
// themselves, as the user that they run as.
func (s *Parts) writeImageFiles(root string) error {
	for _, dir := range []string{"bin", "tmp", filepath.Dir(dataDir), Shared, "etc"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			return err
		}
	}
	for _, dir := range []string{"tmp", filepath.Dir(dataDir)} {
		if err := os.Chmod(filepath.Join(root, dir), fs.ModeSticky|0o777); err != nil {
			return err
		}
	}
	put := map[string]string{"filch": s.Filch}
	for _, p := range s.Programs {
		put[filepath.Base(p)] = p
	}
	if s.Busybox != "" {
		put["busybox"] = s.Busybox
		for _, a := range busyboxApplets {
			if put[a] != "" {
				continue // one of the given programs has this name
			}
			if err := os.Symlink("busybox", filepath.Join(root, "bin", a)); err != nil && !errors.Is(err, fs.ErrExist) {
				return err
			}
		}
	}
	for name, from := range put {
		if err := copyFile(filepath.Join(root, "bin", name), from); err != nil {
			return err
		}
	}
	return nil
}

// copyFile copies a program with its modification time, so that the engine can reuse its build cache.
func copyFile(to, from string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	about, err := in.Stat()
	if err != nil {
		return err
	}
	out, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o755)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	if err = errors.Join(err, out.Close()); err != nil {
		return err
	}
	return os.Chtimes(to, about.ModTime(), about.ModTime())
}

// busyboxApplets are the programs that busybox provides in the image.
var busyboxApplets = strings.Fields(`sh ash awk base64 basename bunzip2 bzip2 cat chmod cksum cmp cp cut date dd df diff dirname du echo
	env expr false find grep gunzip gzip head hostname id ip kill ln ls md5sum mkdir mktemp mv nice nslookup od ping printf ps pwd
	rm sed seq sh sha1sum sha256sum sleep sort stat tac tail tar tee test timeout top touch tr true tty uname uniq wc wget
	which xargs zcat`)

// FindShell returns the path of a static busybox on this machine for the architecture arch, which is not checked if it
// is empty. Many systems have a dynamically linked busybox, which cannot run in the image. The error is a
// [MissingError] if there is no suitable busybox.
func FindShell(arch string) (string, error) {
	why := errors.New("busybox is not installed")
	for _, name := range []string{"busybox", "busybox.static"} { // some systems have both
		path, err := exec.LookPath(name)
		if err != nil {
			continue
		}
		if err = checkStatic(path, arch); err == nil {
			return path, nil
		}
		why = fmt.Errorf("%s cannot run in the image: %w", path, err)
	}
	return "", &MissingError{"the image needs a shell, and " + why.Error(), "install busybox-static, or your system's equivalent"}
}
