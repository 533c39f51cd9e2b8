package hosts

import (
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.WaitingTests(m).Run() }
