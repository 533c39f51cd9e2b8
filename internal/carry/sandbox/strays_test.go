package sandbox

import (
	"testing"

	"github.com/filchsched/filch/internal/command/proc"
)

func TestOnlyAnUnconfinedCommandGetsAScratchDirectory(t *testing.T) {
	at := Place{MakeScratch: func(*proc.User) (string, func(), error) { return "/scratch", func() {}, nil }}
	env := []string{"PWD=" + proc.ConfinedHome, "HOME=" + proc.ConfinedHome}
	plain, confined := proc.Command{Env: env}, proc.Command{Env: env, Within: []proc.Folder{}}
	for _, c := range []*proc.Command{&plain, &confined} {
		if _, err := at.provideScratch(c); err != nil {
			t.Fatal(err)
		}
	}
	if scratchHomeOf(&plain) != "/scratch" || confined.Env[1] != "HOME="+proc.ConfinedHome {
		t.Errorf("the environments are %q and %q", plain.Env, confined.Env)
	}
}
