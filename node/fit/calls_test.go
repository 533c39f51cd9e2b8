package fit

import (
	"strings"
	"testing"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/steal/core"
)

func TestADaemonIsSaidToRunNoFunctions(t *testing.T) {
	daemon := control.Member{ID: "d", Name: "daemon", State: control.StateAlive, Cores: 1, Kinds: []string{kindExec, kindWasm}}
	err := Check(&core.Terms{Kind: task.KindFunc}, []control.Member{daemon}).CallErr()
	if err == nil || !strings.HasPrefix(err.Error(), "daemon runs no functions: start a program that defines the function") {
		t.Error(err)
	}
}
