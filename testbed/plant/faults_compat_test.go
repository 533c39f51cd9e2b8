package plant

func init() { faults["compat"] = compatFaults }

// compatCheck returns a check of testbed/compat against the newest release. Only a static filch can upgrade a host.
func compatCheck(run string) check {
	return check{folder: "testbed/compat", run: run, env: []string{"FILCH_COMPAT=newest", "CGO_ENABLED=0"}}
}

// compatFaults change a stored format for its writer and its reader alike, so that only a release's data reveals them.
var compatFaults = []fault{
	{
		name: "a field in the record of a left job is renamed",
		file: "node/internal/jobfiles/remoterecord.go",
		old:  `json:"fetched"`,
		new:  `json:"progress"`,
		test: compatCheck("TestLeftJobsSurviveAnUpgrade"),
		says: "want out1, which the release recorded",
	},
	{
		name: "the files with the usage of each day are renamed",
		file: "node/internal/recorder/recorder.go",
		old:  `= "day"`,
		new:  `= "usage"`,
		test: compatCheck("TestHistorySurvivesAnUpgrade"),
		says: "want 6 tasks of the tenant lab",
	},
	{
		name: "the list of added machines is renamed",
		file: "cmd/filch/internal/hosts/addedhosts.go",
		old:  `"filch", "machines")`,
		new:  `"filch", "hosts")`,
		test: compatCheck("TestAddedHostsSurviveAnUpgrade"),
		says: "does not upgrade the machine that the release added",
	},
}
