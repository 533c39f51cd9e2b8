package holder

import (
	"errors"

	"golang.org/x/sys/unix"
)

// requestForgetNames comes with the root directory of an overlay.
const requestForgetNames = "forget"

// ForgetNames makes the overlay whose root directory is the descriptor root drop its unused names from the kernel's cache. An
// overlay never asks its layers again for a name that it has found missing, unless the name has left that cache.
func (h *Holder) ForgetNames(root int) error {
	_, err := h.request(requestForgetNames, root)
	return err
}

// forgetNames runs in the mount holder. The kernel shrinks the cache of a file system whenever that is reconfigured, even if no
// option changes.
func forgetNames(root int) error {
	var fs unix.Statfs_t
	if err := unix.Fstatfs(root, &fs); err != nil || fs.Type != unix.OVERLAYFS_SUPER_MAGIC {
		return errors.Join(errors.New("the command has changed its root directory"), err)
	}
	config, err := unix.Fspick(root, "", unix.FSPICK_EMPTY_PATH|unix.FSPICK_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(config)
	return unix.FsconfigReconfigure(config)
}
