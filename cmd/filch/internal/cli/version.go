package cli

import (
	"fmt"
	"runtime"
	"runtime/debug"
)

// buildVersion is what the binary knows about itself.
type buildVersion struct {
	Version  string `json:"version"`            // of the module; "(devel)" when built from a checkout without a tag
	Revision string `json:"revision,omitempty"` // of version control
	Time     string `json:"time,omitempty"`     // of the revision, RFC 3339
	Modified bool   `json:"modified"`           // the checkout had changes
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// VersionOf extracts filch's version from build information, which may be nil.
func VersionOf(info *debug.BuildInfo) buildVersion {
	v := buildVersion{
		Version:  "unknown",
		Go:       runtime.Version(),
		Platform: runtime.GOOS + "/" + runtime.GOARCH,
	}
	if info == nil {
		return v
	}
	if info.Main.Version != "" {
		v.Version = info.Main.Version
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			v.Revision = s.Value
		case "vcs.time":
			v.Time = s.Value
		case "vcs.modified":
			v.Modified = s.Value == "true"
		}
	}
	return v
}

// Text formats the version as "filch version" prints it.
func (v buildVersion) Text() string {
	revision := v.Revision
	if revision == "" {
		revision = "unknown"
	}
	if v.Modified {
		revision += " (modified)"
	}
	if v.Time != "" {
		revision += " of " + v.Time
	}
	return fmt.Sprintf("filch %s\nrevision %s\n%s %s\n", v.Version, revision, v.Go, v.Platform)
}
