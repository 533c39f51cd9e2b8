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

// libraryDirs are where systems have their libraries for this processor. The first one that is a folder is the one in which programs look without being told.
var libraryDirs = []string{"/usr/lib/" + map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[runtime.GOARCH] + "-linux-gnu", "/usr/lib64", "/usr/lib"}

// nixDriverDir is where programs of NixOS look for a driver. It has none of libraryDirs.
const nixDriverDir = "/run/opengl-driver/lib"

// driverDirs are where some systems have those of the driver.
var driverDirs = []string{"/usr/lib64/nvidia", "/usr/lib/nvidia", "/usr/local/nvidia/lib64", "/usr/lib/wsl/lib", nixDriverDir}

// driverLibraryPrefixes begin the names of the driver's libraries.
var driverLibraryPrefixes = []string{"libcuda.so", "libcudadebugger.so", "libnvidia-", "libnvcuvid.so", "libnvoptix.so", "libvdpau_nvidia.so",
	"libGLX_nvidia.so", "libEGL_nvidia.so", "libGLESv1_CM_nvidia.so", "libGLESv2_nvidia.so"}

// driverFiles are its programs, and what tells programs of its libraries.
var driverFiles = []string{"/usr/bin/nvidia-smi", "/usr/bin/nvidia-debugdump", "/usr/bin/nvidia-cuda-mps-control", "/usr/bin/nvidia-cuda-mps-server",
	"/etc/OpenCL/vendors/nvidia.icd", "/usr/share/glvnd/egl_vendor.d/10_nvidia.json", "/usr/share/vulkan/icd.d/nvidia_icd.json", "/etc/vulkan/icd.d/nvidia_icd.json"}

// A driver is what a machine has of one.
type gpuDriver struct {
	root      string            // of the machine's files
	libraries map[string]string // their paths, by name
}

// findDriver returns the driver of this machine; nil: it has none.
func findDriver(root string) *gpuDriver {
	if _, err := os.Stat(root + "/dev/nvidiactl"); err != nil {
		return nil
	}
	d := &gpuDriver{root: root, libraries: make(map[string]string)}
	for _, dir := range slices.Concat(libraryDirs, driverDirs) {
		found, _ := os.ReadDir(root + dir)
		for _, f := range found {
			if name := f.Name(); d.libraries[name] == "" && isDriverLibrary(name) {
				d.libraries[name] = path.Join(dir, name)
			}
		}
	}
	return d
}

func isDriverLibrary(name string) bool {
	return strings.Contains(name, ".so") && !strings.HasPrefix(name, "libnvidia-container") && // which has versions of its own
		slices.ContainsFunc(driverLibraryPrefixes, func(begin string) bool { return strings.HasPrefix(name, begin) })
}

// driverLayer is a folder of a view, which lies over the files of the home. It has empty files where the home has none of the driver: only what is there can be
// covered.
const driverLayer = "driver"

// A placing finds out where commands look for a driver.
type driverPlacer struct {
	ctx         context.Context
	moment      moment
	layerDir    string
	bindSources map[string]string      // paths of the home, and what is shown there
	layerDirs   map[string]*tree.Entry // those in the layer, as the home has them; nil: as they are
}

// placeDriver has the commands of a view find the driver of this machine where the home has one, or would have it. The caller has the first command's moment.
func (v *View) placeDriver(ctx context.Context, m moment) error {
	p := &driverPlacer{ctx: ctx, moment: m, layerDir: filepath.Join(v.dir, driverLayer), bindSources: make(map[string]string), layerDirs: map[string]*tree.Entry{"/": nil}}
	err := removeAll(p.layerDir) // of a command that was ended meanwhile
	if err == nil {
		err = os.Mkdir(p.layerDir, 0o755)
	}
	if err == nil {
		err = p.planMounts(v.gpuDriver)
	}
	if err == nil {
		err = v.copyDirAttributes(p)
	}
	for to, from := range p.bindSources {
		if err == nil {
			err = v.holder.Bring(v.gpuDriver.root+from, to)
		}
	}
	if err != nil {
		return fmt.Errorf("cannot give the command access to this machine's GPU driver: %w", err)
	}
	return nil
}

// planMounts decides where the files of a driver are.
func (p *driverPlacer) planMounts(d *gpuDriver) error {
	system := nixDriverDir
	for _, dir := range slices.Backward(libraryDirs) {
		e, err := p.moment.Find(p.ctx, dir)
		if err != nil {
			return err
		}
		if isDir(e) {
			system = dir
		}
	}
	for name, from := range d.libraries {
		for _, dir := range append([]string{system}, driverDirs...) {
			if err := p.addMount(from, path.Join(dir, name), dir == system); err != nil {
				return err
			}
		}
	}
	for _, file := range driverFiles {
		if _, err := os.Stat(d.root + file); err == nil {
			if err := p.addMount(file, file, true); err != nil {
				return err
			}
		}
	}
	return nil
}

// addMount has a file of this machine cover a path of the home. If nothing is there it needs a place in the layer.
func (p *driverPlacer) addMount(from, to string, always bool) error {
	e, err := p.moment.Find(p.ctx, to)
	if err != nil || e == nil && !always {
		return err
	}
	if e == nil {
		if ok, err := p.makeDir(path.Dir(to)); err != nil || !ok {
			return err
		}
		if err := os.WriteFile(p.layerDir+to, nil, 0o644); err != nil {
			return err
		}
	}
	p.bindSources[to] = from
	return nil
}

// makeDir makes a folder in the layer; false: the home has a link there, or a file, which it would hide.
func (p *driverPlacer) makeDir(dir string) (ok bool, err error) {
	if _, known := p.layerDirs[dir]; known {
		return true, nil
	}
	if ok, err = p.makeDir(path.Dir(dir)); err != nil || !ok {
		return ok, err
	}
	e, err := p.moment.Find(p.ctx, dir)
	if err != nil || e != nil && !isDir(e) {
		return false, err
	}
	p.layerDirs[dir] = e
	return true, os.Mkdir(p.layerDir+dir, 0o755)
}

// copyDirAttributes gives the folders of a layer the attributes that they have at home: the overlay shows those of the uppermost layer.
func (v *View) copyDirAttributes(p *driverPlacer) error {
	for _, dir := range slices.Backward(slices.Sorted(maps.Keys(p.layerDirs))) { // what is made in a folder changes its time
		e := p.layerDirs[dir]
		if e == nil {
			continue
		}
		mode, uid, gid := p.moment.Owner(e)
		if v.layerOwner != nil {
			uid, gid = v.layerOwner.UID, v.layerOwner.GID
		}
		at := p.layerDir + dir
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
