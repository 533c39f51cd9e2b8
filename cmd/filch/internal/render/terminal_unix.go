//go:build unix

package render

import (
	"cmp"
	"os"

	"golang.org/x/sys/unix"
)

// defaultWidth and defaultHeight are used if a terminal does not report its size.
const defaultWidth, defaultHeight = 80, 24

// TerminalSize returns the number of columns and lines of the terminal f.
func TerminalSize(f *os.File) (width, height int) {
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return defaultWidth, defaultHeight
	}
	return cmp.Or(int(size.Col), defaultWidth), cmp.Or(int(size.Row), defaultHeight)
}
