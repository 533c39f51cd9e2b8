package main

// filch runs a second copy of itself as the supervisor of its commands. Package firstinit detects that role before the
// node's packages are initialised, which is also necessary in test binaries.
import _ "github.com/filchsched/filch/cmd/filch/firstinit"
