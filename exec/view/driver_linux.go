package view

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/filchsched/filch/exec/view/tree"
)

// This file has commands use the libraries of this machine's GPU driver: those of another version than the kernel's part of it refuse to work. So NVIDIA's are
// this machine's. AMD's driver serves libraries of any version, which are the home's, as in containers.

// libraryFolders are where systems have their libraries for this processor. The first one that is a folder is the one in which programs look without being told.
var libraryFolders = []string{"/usr/lib/" + map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[runtime.GOARCH] + "-linux-gnu", "/usr/lib64", "/usr/lib"}

// nixFolder is where programs of NixOS look for a driver. It has none of libraryFolders.
const nixFolder = "/run/opengl-driver/lib"

// driverFolders are where some systems have those of the driver.
var driverFolders = []string{"/usr/lib64/nvidia", "/usr/lib/nvidia", "/usr/local/nvidia/lib64", "/usr/lib/wsl/lib", nixFolder}

// driverLibraries begin the names of the driver's libraries.
var driverLibraries = []string{"libcuda.so", "libcudadebugger.so", "libnvidia-", "libnvcuvid.so", "libnvoptix.so", "libvdpau_nvidia.so",
	"libGLX_nvidia.so", "libEGL_nvidia.so", "libGLESv1_CM_nvidia.so", "libGLESv2_nvidia.so"}

// driverFiles are its programs, and what tells programs of its libraries.
var driverFiles = []string{"/usr/bin/nvidia-smi", "/usr/bin/nvidia-debugdump", "/usr/bin/nvidia-cuda-mps-control", "/usr/bin/nvidia-cuda-mps-server",
	"/etc/OpenCL/vendors/nvidia.icd", "/usr/share/glvnd/egl_vendor.d/10_nvidia.json", "/usr/share/vulkan/icd.d/nvidia_icd.json", "/etc/vulkan/icd.d/nvidia_icd.json"}

// A driver is what a machine has of one.
type driver struct {
	root      string            // of the machine's files
	libraries map[string]string // their paths, by name
}

// findDriver returns the driver of this machine; nil: it has none.
func findDriver(root string) *driver {
	if _, err := os.Stat(root + "/dev/nvidiactl"); err != nil {
		return nil
	}
	d := &driver{root: root, libraries: make(map[string]string)}
	for _, dir := range slices.Concat(libraryFolders, driverFolders) {
		found, _ := os.ReadDir(root + dir)
		for _, f := range found {
			if name := f.Name(); d.libraries[name] == "" && isDriver(name) {
				d.libraries[name] = path.Join(dir, name)
			}
		}
	}
	return d
}

func isDriver(name string) bool {
	return strings.Contains(name, ".so") && !strings.HasPrefix(name, "libnvidia-container") && // which has versions of its own
		slices.ContainsFunc(driverLibraries, func(begin string) bool { return strings.HasPrefix(name, begin) })
}

// driverLayer is a folder of a view, which lies over the files of the home. It has empty files where the home has none of the driver: only what is there can be
// covered.
const driverLayer = "driver"

// A placing finds out where commands look for a driver.
type placing struct {
	ctx     context.Context
	m       moment
	layer   string
	covers  map[string]string      // paths of the home, and what is shown there
	folders map[string]*tree.Entry // those in the layer, as the home has them; nil: as they are
}

// placeDriver has the commands of a view find the driver of this machine where the home has one, or would have it. The caller has the first command's moment.
func (v *View) placeDriver(ctx context.Context, m moment) error {
	p := &placing{ctx: ctx, m: m, layer: filepath.Join(v.dir, driverLayer), covers: make(map[string]string), folders: map[string]*tree.Entry{"/": nil}}
	err := removeAll(p.layer) // of a command that was ended meanwhile
	if err == nil {
		err = os.Mkdir(p.layer, 0o755)
	}
	if err == nil {
		err = p.cover(v.driver)
	}
	if err == nil {
		err = v.imitate(p)
	}
	for to, from := range p.covers {
		if err == nil {
			err = v.holder.Bring(v.driver.root+from, to)
		}
	}
	if err != nil {
		return fmt.Errorf("cannot give the command access to this machine's GPU driver: %w", err)
	}
	return nil
}

// cover decides where the files of a driver are.
func (p *placing) cover(d *driver) error {
	system := nixFolder
	for _, dir := range slices.Backward(libraryFolders) {
		e, err := p.m.Find(p.ctx, dir)
		if err != nil {
			return err
		}
		if isFolder(e) {
			system = dir
		}
	}
	for name, from := range d.libraries {
		for _, dir := range append([]string{system}, driverFolders...) {
			if err := p.show(from, path.Join(dir, name), dir == system); err != nil {
				return err
			}
		}
	}
	for _, file := range driverFiles {
		if _, err := os.Stat(d.root + file); err == nil {
			if err := p.show(file, file, true); err != nil {
				return err
			}
		}
	}
	return nil
}

// show has a file of this machine cover a path of the home. If nothing is there it needs a place in the layer.
func (p *placing) show(from, to string, always bool) error {
	e, err := p.m.Find(p.ctx, to)
	if err != nil || e == nil && !always {
		return err
	}
	if e == nil {
		if ok, err := p.makeFolder(path.Dir(to)); err != nil || !ok {
			return err
		}
		if err := os.WriteFile(p.layer+to, nil, 0o644); err != nil {
			return err
		}
	}
	p.covers[to] = from
	return nil
}

// makeFolder makes a folder in the layer; false: the home has a link there, or a file, which it would hide.
func (p *placing) makeFolder(dir string) (ok bool, err error) {
	if _, known := p.folders[dir]; known {
		return true, nil
	}
	if ok, err = p.makeFolder(path.Dir(dir)); err != nil || !ok {
		return ok, err
	}
	e, err := p.m.Find(p.ctx, dir)
	if err != nil || e != nil && !isFolder(e) {
		return false, err
	}
	p.folders[dir] = e
	return true, os.Mkdir(p.layer+dir, 0o755)
}

// imitate gives the folders of a layer the attributes that they have at home: the overlay shows those of the uppermost layer.
func (v *View) imitate(p *placing) error {
	for _, dir := range slices.Backward(slices.Sorted(maps.Keys(p.folders))) { // what is made in a folder changes its time
		e := p.folders[dir]
		if e == nil {
			continue
		}
		mode, uid, gid := p.m.Owner(e)
		if v.owner != nil {
			uid, gid = v.owner.UID, v.owner.GID
		}
		at := p.layer + dir
		err := os.Chmod(at, fs.FileMode(mode&0o777))
		if os.Geteuid() == 0 {
			err = errors.Join(err, os.Chown(at, int(uid), int(gid)))
		}
		if err = errors.Join(err, os.Chtimes(at, time.Time{}, time.Unix(0, e.MTime))); err != nil {
			return err
		}
	}
	return nil
}
