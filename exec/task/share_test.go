package task

import (
	"strings"
	"testing"
)

func TestSharesAreRead(t *testing.T) {
	for text, want := range map[string]string{
		"lab=3":                              "lab=3",
		"lab/vision=0.5,min=gpu:1":           "lab/vision=0.5,min=gpu:1",
		"lab=3,max=cpu:8,min=cpu:2":          "lab=3,min=cores:2,max=cores:8",
		"a=1,max=mem:2G,max=gpu:0,max=gpu:1": "a=1,max=gpu:1,max=mem:2147483648",
	} {
		s, err := ParseShare(text)
		if err != nil || s.String() != want {
			t.Errorf("%s: %v, %v", text, s, err)
		}
	}
	for text, want := range map[string]string{
		"lab":                           "TENANT=WEIGHT",
		"lab=0":                         "not a weight",
		"lab=NaN":                       "not a weight",
		"=1":                            "not a tenant",
		"a//b=1":                        "not a tenant",
		"a=1,cpu:2":                     "min=RESOURCE:AMOUNT",
		"a=1,min=cpu":                   "min=RESOURCE:AMOUNT",
		"a=1,min=cpu:x":                 "cores:",
		"a=1,min=cpu:3,max=cpu:2":       "above its maximum",
		"a=1,":                          "min=RESOURCE:AMOUNT",
		strings.Repeat("a", 200) + "=1": "not a tenant",
	} {
		if _, err := ParseShare(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
	}
}

func FuzzShare(f *testing.F) {
	for _, text := range []string{"lab/vision=3,min=cpu:2,max=cpu:8", "a=1,max=mem:2G,min=gpu:0.5"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		s, err := ParseShare(text)
		if err != nil {
			return
		}
		again, err := ParseShare(s.String())
		if err != nil || again.String() != s.String() {
			t.Errorf("%q is read as %v, and that as %v, %v", text, s, again, err)
		}
	})
}
