package hosts

import (
	"crypto/sha256"
	"debug/buildinfo"
	"debug/elf"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/filchsched/filch/cmd/filch/internal/cli"
	"github.com/filchsched/filch/cmd/filch/machines"
)

// A staticBinary is a statically linked filch executable that can be copied to another machine.
type staticBinary struct {
	path     string
	size     int64
	checksum string // SHA-256, in hexadecimal
}

// ownRelease returns the release of the running binary.
func ownRelease() machines.Release {
	info, _ := debug.ReadBuildInfo()
	return releaseOf(info)
}

func releaseOf(info *debug.BuildInfo) machines.Release {
	v := cli.VersionOf(info)
	return machines.Release{Version: v.Version, Revision: v.Revision, Time: v.Time}
}

// binaryFor returns a static binary of this release for arch. It uses the running executable if that is suitable, and
// otherwise looks for a binary from "make dist" in the same directory or its subdirectory dist.
func binaryFor(arch machines.Arch) (staticBinary, error) {
	self, err := os.Executable()
	if err != nil {
		return staticBinary{}, err
	}
	own := self
	if runtime.GOOS == "linux" {
		own = "/proc/self/exe" // works even if the file has been replaced since the process started
	}
	if checkStaticBinary(own, arch) == nil {
		return hashBinary(own)
	}
	dir := filepath.Dir(self)
	for _, path := range []string{filepath.Join(dir, arch.File()), filepath.Join(dir, "dist", arch.File())} {
		if checkStaticBinary(path, arch) != nil {
			continue
		}
		info, err := buildinfo.ReadFile(path)
		if err != nil {
			return staticBinary{}, fmt.Errorf("%s: %w", path, err)
		}
		if order, known := releaseOf(info).Compare(ownRelease()); known && order != 0 {
			return staticBinary{}, fmt.Errorf("%s is from a different release than this filch: rebuild it with \"make dist\"", path)
		}
		return hashBinary(path)
	}
	return staticBinary{}, fmt.Errorf("found no static filch binary for %s on this machine: build one in a clone of the repository with: %s", arch.GOARCH, arch.Build(filepath.Join(dir, arch.File())))
}

// elfMachines maps values of GOARCH to ELF machine types.
var elfMachines = map[string]elf.Machine{
	"amd64": elf.EM_X86_64, "386": elf.EM_386, "arm64": elf.EM_AARCH64, "arm": elf.EM_ARM,
	"riscv64": elf.EM_RISCV, "ppc64le": elf.EM_PPC64, "s390x": elf.EM_S390, "loong64": elf.EM_LOONGARCH,
}

// checkStaticBinary returns an error unless the file at path is a statically linked Go program that runs on arch.
func checkStaticBinary(path string, arch machines.Arch) error {
	f, err := elf.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if f.Machine != elfMachines[arch.GOARCH] {
		return errors.New("the binary is built for another processor architecture")
	}
	for _, p := range f.Progs {
		if p.Type == elf.PT_INTERP {
			return errors.New("the binary is dynamically linked")
		}
	}
	info, err := buildinfo.ReadFile(path)
	if err != nil {
		return err
	}
	for _, s := range info.Settings {
		if s.Key == "GOARM" && strings.TrimSuffix(s.Value, ",softfloat") > arch.GOARM {
			return errors.New("the binary is built for a newer ARM version than the target machine supports")
		}
	}
	return nil
}

// hashBinary reads the file at path and returns it with its size and checksum.
func hashBinary(path string) (b staticBinary, err error) {
	f, err := os.Open(path)
	if err != nil {
		return b, err
	}
	defer f.Close()
	hash := sha256.New()
	size, err := io.Copy(hash, f)
	return staticBinary{path, size, hex.EncodeToString(hash.Sum(nil))}, err
}
