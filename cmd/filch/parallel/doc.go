// Package parallel is GNU parallel's command-line language as a library:
// command templates with replacement strings, input sources and how they
// combine, the -j argument, job slots, and the order in which output appears.
// It starts no commands and imports no engine; package main connects the two.
//
// A run is a stream of rows. A Source describes where values come from (the command line after :::, files after
// ::::, standard input); Rows reads them one row at a time. A Template turns a row into a command. A Sequencer
// takes the output of the commands, in whatever order they end, and writes each command's output as a whole, in
// the order of the rows if asked.
//
// # The same as parallel
//
// The tables in the tests are golden answers of GNU parallel 20221122; with FILCH_ASK_PARALLEL=1, where it is installed,
// TestOracle compares them with the program. Some behaviour that may surprise is copied on purpose:
//
//   - Replacement strings are replaced before a shell sees the line, wherever
//     they stand. Inside quotes, as in '"{}"', a value that needs quoting
//     has its own quotes, and the command gets them.
//   - If one stands in the first word of the command, the values are taken to be
//     commands and none of them is quoted, not even in later words.
//   - {} with several sources is all of the columns, as separate words: x{}y
//     becomes the two words "xa by".
//   - An empty source beside others counts as one empty value.
//   - Only the first source is streamed. The others are remembered, because
//     each of their values is needed for every value of the first.
//
// What differs: {/} is the text after the last slash even when the value contains a
// newline (parallel's regular expression stops at line ends and returns a name
// that is not the base name), and a directory given as a file of arguments is an
// error, not an empty source.
//
// # With or without a shell
//
// parallel starts a shell for every command. That is most of what a short task
// costs, and for most templates the shell does nothing but split words.
// So ParseTemplate decides once: if the text around the replacement strings has no meaning to a shell beyond
// blanks and plain quotes, it splits the template into words there and then, and a row is substituted into them
// without any quoting: each value is literally one argument or a part of one. Otherwise the values are quoted
// and a shell gets the line. Both give the same words; words.go has the rules and uses the shell in doubt. This
// package cannot decide whether the first word is a program or a shell's own command (cd, X=1): proc.Words has
// the list.
//
// Rejected: parsing the finished line of each row, which is only necessary if the values are commands
// themselves (Template.Verbatim). It costs a scan per task, and worse, a value would decide how the command is
// run.
//
// # Memory
//
// Nothing grows with the number of rows, except the output that a Sequencer holds back for the sake of order;
// backlog.go bounds that.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package parallel
