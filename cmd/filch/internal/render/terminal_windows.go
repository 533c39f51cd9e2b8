package render

import "os"

// TerminalSize returns 80 columns and 24 lines, because filch does not query the console on Windows.
func TerminalSize(*os.File) (width, height int) { return 80, 24 }
