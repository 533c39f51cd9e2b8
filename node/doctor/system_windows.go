package doctor

// checkDisk is not implemented on Windows.
func checkDisk(string) Finding { return Finding{"disk", Skipped, "not checked on this system", ""} }

// checkOpenFileLimit is not implemented on Windows.
func checkOpenFileLimit() Finding {
	return Finding{"open files", Skipped, "not checked on this system", ""}
}
