// Package plant tests the tests. It plants faults in the product, one at a time, and requires that a designated test
// finds each fault and names the broken invariant. A check that has never been seen to fail proves little.
//
// A fault is a small diff. It consists of a file, a piece of text that occurs exactly once in that file, and a
// replacement. The file itself is not modified, because the go command builds the test with the -overlay flag. If a
// change to the product makes a fault's text no longer match, the tests of this package fail, and the author of the
// change must restate the fault.
//
// To add a fault, append it to the table in faults_AREA_test.go:
//
//	{
//		name: "Pop without its compare-and-swap",
//		file: "exec/deque/deque.go",
//		old:  `if t > b || !d.top.CompareAndSwap(t, t+1) {`,
//		new:  `if t > b {`,
//		test: dequeGames,
//		says: "once:",
//	},
//
// The failing test must print the text in the field says. A fault that is found by accident, through a crash or by
// another check, does not count as found.
//
// Mutation testing, which changes operators at random and counts the surviving mutants, was rejected. Almost any test
// finds most such mutants, and each survivor must be judged by hand. The faults in this package are mistakes that a
// programmer could plausibly make.
package plant
