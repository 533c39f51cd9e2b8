//go:build amd64 || arm64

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

// This file makes commands use this machine's NVIDIA driver libraries, which refuse to work unless their version
// matches the kernel module. AMD's driver accepts libraries of any version, so those come from the home node, as they
// would come from the image in a container.

// libraryDirs lists where Linux distributions put the libraries for this architecture. The first entry that exists is
// the directory that programs search by default.
var libraryDirs = []string{"/usr/lib/" + map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[runtime.GOARCH] + "-linux-gnu", "/usr/lib64", "/usr/lib"}

// nixDriverDir is where programs on NixOS look for a driver. NixOS has none of libraryDirs.
const nixDriverDir = "/run/opengl-driver/lib"

// driverDirs lists further directories in which some distributions put the driver's libraries.
var driverDirs = []string{"/usr/lib64/nvidia", "/usr/lib/nvidia", "/usr/local/nvidia/lib64", "/usr/lib/wsl/lib", nixDriverDir}

// driverLibraryPrefixes lists the prefixes of the file names of the driver's libraries.
var driverLibraryPrefixes = []string{"libcuda.so", "libcudadebugger.so", "libnvidia-", "libnvcuvid.so", "libnvoptix.so", "libvdpau_nvidia.so",
	"libGLX_nvidia.so", "libEGL_nvidia.so", "libGLESv1_CM_nvidia.so", "libGLESv2_nvidia.so"}

// driverFiles lists the driver's programs, and the configuration files that point other programs to its libraries.
var driverFiles = []string{"/usr/bin/nvidia-smi", "/usr/bin/nvidia-debugdump", "/usr/bin/nvidia-cuda-mps-control", "/usr/bin/nvidia-cuda-mps-server",
	"/etc/OpenCL/vendors/nvidia.icd", "/usr/share/glvnd/egl_vendor.d/10_nvidia.json", "/usr/share/vulkan/icd.d/nvidia_icd.json", "/etc/vulkan/icd.d/nvidia_icd.json"}

// A gpuDriver describes the NVIDIA driver that is installed on this machine.
type gpuDriver struct {
	root      string            // prefix of all paths; empty except in tests
	libraries map[string]string // paths by file name
}

// findDriver returns this machine's NVIDIA driver, or nil if there is none.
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
	// libnvidia-container is versioned independently of the driver.
	return strings.Contains(name, ".so") && !strings.HasPrefix(name, "libnvidia-container") &&
		slices.ContainsFunc(driverLibraryPrefixes, func(begin string) bool { return strings.HasPrefix(name, begin) })
}

// driverLayer is the directory of a view that forms a layer above the home node's files. It contains an empty file for
// each driver file that the home node lacks, because a bind mount needs an existing target.
const driverLayer = "driver"

// A driverMountPlanner works out at which paths commands will look for the GPU driver's files, and builds the overlay layer
// that holds their mount points.
type driverMountPlanner struct {
	ctx          context.Context
	filesAtStart filesAtStart
	layerDir     string
	bindSources  map[string]string      // for each path that commands see, the local file to mount on it
	layerDirs    map[string]*tree.Entry // directories created in the layer, each with the home node's entry or nil
}

// mountGPUDriver mounts this machine's driver files at the paths where the home node has a driver, or would have one. m is
// the snapshot of the home node's files for the view's first command.
func (v *View) mountGPUDriver(ctx context.Context, m filesAtStart) error {
	p := &driverMountPlanner{ctx: ctx, filesAtStart: m, layerDir: filepath.Join(v.dir, driverLayer), bindSources: make(map[string]string), layerDirs: map[string]*tree.Entry{"/": nil}}
	err := removeAll(p.layerDir) // a cancelled command may have left an incomplete layer
	if err == nil {
		err = os.Mkdir(p.layerDir, 0o755)
	}
	if err == nil {
		err = p.planMounts(v.gpuDriver)
	}
	if err == nil {
		err = v.copyDriverDirAttributes(p)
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

// planMounts decides at which paths the files of d are mounted.
func (p *driverMountPlanner) planMounts(d *gpuDriver) error {
	system := nixDriverDir
	for _, dir := range slices.Backward(libraryDirs) {
		e, err := p.filesAtStart.Find(p.ctx, dir)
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

// addMount plans to mount the local file from on the path to. If the home node has no such path, addMount creates a
// mount point in the layer if always is set, and otherwise does nothing.
func (p *driverMountPlanner) addMount(from, to string, always bool) error {
	e, err := p.filesAtStart.Find(p.ctx, to)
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

// makeDir creates a directory and its parents in the layer. It returns false if that would hide a file or a symbolic
// link of the home node.
func (p *driverMountPlanner) makeDir(dir string) (ok bool, err error) {
	if _, known := p.layerDirs[dir]; known {
		return true, nil
	}
	if ok, err = p.makeDir(path.Dir(dir)); err != nil || !ok {
		return ok, err
	}
	e, err := p.filesAtStart.Find(p.ctx, dir)
	if err != nil || e != nil && !isDir(e) {
		return false, err
	}
	p.layerDirs[dir] = e
	return true, os.Mkdir(p.layerDir+dir, 0o755)
}

// copyDriverDirAttributes gives the directories that hold the GPU driver's mount points the attributes that they have on the
// home node, because the overlay shows the attributes of the uppermost layer.
func (v *View) copyDriverDirAttributes(p *driverMountPlanner) error {
	// Handle children first, because creating an entry changes the modification time of its directory.
	for _, dir := range slices.Backward(slices.Sorted(maps.Keys(p.layerDirs))) {
		e := p.layerDirs[dir]
		if e == nil {
			continue
		}
		mode, uid, gid := p.filesAtStart.Owner(e)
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
