package files

import (
	"slices"

	"github.com/filchsched/filch/exec/view/tree"
)

// setIDBits are setuid and setgid.
const setIDBits = 0o6000

// permissions returns what the home's user may do with a path: read 4, write 2, execute 1.
func (o *Owner) permissions(e *tree.Entry) uint32 {
	switch {
	case o.UID == 0:
		return 7
	case e.UID == o.UID:
		return e.Mode >> 6 & 7
	case e.GID == o.GID || slices.Contains(o.Groups, e.GID):
		return e.Mode >> 3 & 7
	}
	return e.Mode & 7
}

// shownOwnership returns mode and owner as the node can show them. An owner that the node lacks is the user, because an overlay copies folders up with their owners.
// The user keeps the rights that it has at home.
func (o *Owner) shownOwnership(e *tree.Entry) (mode, uid, gid uint32) {
	if o.All || e.UID == o.UID && e.GID == o.GID {
		return e.Mode, e.UID, e.GID
	}
	mode = e.Mode &^ setIDBits
	if e.UID != o.UID && o.UID != 0 && e.Type() != tree.TypeLink {
		mode = mode&^0o700 | o.permissions(e)<<6
	}
	return mode, o.UID, o.GID
}

// mayWrite reports whether the home's user may write to a file or directory.
func (o *Owner) mayWrite(e *tree.Entry) bool { return o.permissions(e)&2 != 0 }

// mayShowOwner reports whether seen changes the mode of an entry only to keep the user from writing, and whether the
// user would have the same rights if the entry were shown with an owner that the node lacks.
func (o *Owner) mayShowOwner(e *tree.Entry) bool {
	if o.All || e.UID == o.UID || o.mayWrite(e) || e.Mode&setIDBits != 0 || e.Type() != tree.TypeFile && e.Type() != tree.TypeFolder {
		return false
	}
	return e.GID == o.GID || o.permissions(e) == e.Mode&7 // the node lacks the user's other groups
}
