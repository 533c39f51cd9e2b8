// Package plantedfaults tests the tests. It plants faults in the product, one at a time, and requires that a designated test
// finds each fault and names the broken invariant. A check that has never been seen to fail proves little.
//
// A fault is a small diff. It consists of a file, a piece of text that occurs exactly once in that file, and a
// replacement. The file itself is not modified, because the go command builds the test with the -overlay flag. If a
// change to the product makes a fault's text no longer match, the tests of this package fail, and the author of the
// change must restate the fault.
//
// The faults cover only the code in which a mistake loses work or data and rarely shows: the deques, the parking of
// workers, leases, the journal and its replicas, and the commit of files. Each fault must be restated whenever the code
// that it quotes changes, so elsewhere it is enough to break the code once by hand and see the new test fail.
//
// To add a fault, append it to the table in faults_AREA_test.go:
//
//	{
//		name: "the owner takes a child that was stolen",
//		file: "exec/deque/deque.go",
//		old:  `case at < d.head.Load():`,
//		new:  `case false:`,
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
package plantedfaults
