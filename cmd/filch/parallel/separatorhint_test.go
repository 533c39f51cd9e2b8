package parallel

import (
	"strings"
	"testing"
)

func TestSeparatorHint(t *testing.T) {
	for _, c := range []struct{ record, separator, want string }{
		{"a;b", ",", "';'"},
		{`"a,b";"c"`, ",", "';'"},
		{"pears;1,5", ",", "';'"},
		{"Smith, Jo\t42", ",", `'\t'`},
		{"a,b", "\t", ","},
		{"1,2", ";", ","},
		{"a,b;c", ",", ""},
		{"1,2", ",", ""},
		{"a, b", ",", ""},
		{`"a;b"`, ",", ""},
		{"name", ",", ""},
		{"a;b", "|", ""},
	} {
		hint := separatorHint("file", c.record, c.separator)
		if _, got, _ := strings.Cut(hint, "--colsep "); got != c.want {
			t.Errorf("%q split at %q: the hint is %q, want one for %q", c.record, c.separator, hint, c.want)
		}
	}
}

// FuzzSeparatorHint checks that a user who follows a hint gets no further one.
func FuzzSeparatorHint(f *testing.F) {
	f.Add("a;1,5\t\"")
	f.Fuzz(func(t *testing.T, record string) {
		hint := separatorHint("file", record, ",")
		for _, s := range columnSeparators {
			if strings.HasSuffix(hint, s.flag) && separatorHint("file", record, s.text) != "" {
				t.Errorf("%q gets a hint again after %q", record, hint)
			}
		}
	})
}
