package diskprobe

// lacksInodes returns false, because Windows does not report a limit on the number of files.
func lacksInodes(string) bool { return false }
