//go:build linux

// Actor is the command that the differential test runs with --carry. It connects to the test and performs the file
// operations that it is sent.
//
//	actor ADDRESS ROLE
package main

import (
	"log"
	"net"
	"os"

	"github.com/filchsched/filch/testbed/differential"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: actor ADDRESS ROLE")
	}
	conn, err := net.Dial("tcp", os.Args[1])
	if err == nil {
		err = differential.Act(conn, os.Args[2])
	}
	if err != nil {
		log.Fatal(err)
	}
}
