package machines

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/BurntSushi/toml"
)

// TestAdviceFitsTheUsersRights: a remedy names the machine, and names --sudo where a password would help.
func TestAdviceFitsTheUsersRights(t *testing.T) {
	const limited = `doctor [{"found":"all is well"},{"found":"peers-nice: counts only in app.slice"}]`
	on := func(lines ...string) Facts { return probed(append(lines, "host pc2")...) }
	for _, c := range []struct{ got, want string }{
		{on("sudo password", "restricted yes").MountAdvice("pi@pc2", "no"), `with a profile: run "filch add --sudo pi@pc2"`},
		{on("sudo none", "restricted yes").MountAdvice("pi@pc2", "no"), "ask an administrator of pc2"},
		{on("sudo none").MountAdvice("pi@pc2", "load FUSE"), `load FUSE; after you have changed that on pc2, run "filch add pi@pc2" again`},
		{on("added detached", "nolinger yes", "sudo none").RebootAdvice("pi@pc2"), `"loginctl enable-linger pi" on pc2`},
		{on("added detached", "nolinger yes", "sudo password").RebootAdvice("pi@pc2"), "--sudo pi@pc2"},
		{on("added systemd").RebootAdvice("pi@pc2"), ""},
		{on("sudo password", limited).PriorityAdvice("pi@pc2"), `app.slice; "filch add --sudo pi@pc2"`},
		{on(limited).PriorityAdvice("pi@pc2"), "peers-nice: counts only in app.slice"},
		{on("doctor ").PriorityAdvice("pi@pc2"), "did not say"},
		{on().PriorityAdvice("pi@pc2"), ""},
	} {
		if !strings.Contains(c.got, c.want) || c.want == "" && c.got != "" {
			t.Errorf("got %q, want %q", c.got, c.want)
		}
	}
}

// FuzzSettings: a value reaches the node as it was typed, and its line cannot be taken for a second order.
func FuzzSettings(f *testing.F) {
	f.Add("test \"$(who | wc -l)\" = 0 \\\n\t# \x7f é")
	f.Fuzz(func(t *testing.T, value string) {
		s := make(Settings)
		s.Set("one", false, []string{value})
		s.Set("list", true, []string{value, "b"})
		var got struct {
			One  string
			List []string
		}
		_, err := toml.Decode("one = "+s["one"]+"\nlist = "+s["list"], &got)
		if err != nil || strings.Contains(s["list"], "\n") || utf8.ValidString(value) && (got.One != value || got.List[0] != value) {
			t.Errorf("%q: %+v, %v", s, got, err)
		}
		if known := probed("setting-one "+s["one"], "setting-list "+s["list"], "setting-other 1").Settings(); s.Changes(known) || !known.Changes(s) {
			t.Errorf("%q beside %q", s, known)
		}
	})
}
