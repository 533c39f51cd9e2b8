// Package guide turns the README and the pages of docs/guide into tests that run their commands as they are written.
//
// A page supplies the commands, and a script in the directory scripts supplies all that a reader would bring: the
// machines, a sample project, the user's own programs, and a check of what each command has done. The scripts are
// written in bash. A script never spells out a command. A step names it by its beginning, and this package puts the
// page's text in its place:
//
//	# page: docs/guide/commands.md
//	# place: laptop
//	echo alpha >a.log
//	run 'filch run gzip'
//	test "$(gzip -dc a.log.gz)" = alpha
//
// # Steps
//
// A step stands at the beginning of a line, and takes the next command of the page that begins with its text. The steps
// of a script therefore follow the order of the page. A text between backticks instead takes the first code span of the
// page's prose that begins with it.
//
//	run 'TEXT' [OLD NEW]...     runs the command, which must succeed
//	fails 'TEXT' [OLD NEW]...   runs the command, which must fail, and sets $code
//	start 'TEXT' [OLD NEW]...   starts the command in the background
//	save 'TEXT' FILE            saves a block in another language, such as Python, for a later command
//
// Each OLD in the command is replaced by its NEW. Use that only for placeholders such as /path/to/filch and for commands
// that a test cannot afford, and give the reason in a comment. With via=FUNCTION before it, a step passes the command to
// that function, which may run it on another machine. The file prelude.sh has the steps and the functions for checks.
//
// # Headers
//
// A script begins with lines of the form "# KEY: VALUE".
//
//	page       the page, as a path from the root of the repository; a page may have several scripts
//	place      where the script runs; see [Place]
//	machines   the machines beside the laptop; NAME+systemd boots with systemd
//	needs      programs that must be installed, and Python modules in the form python3:MODULE
//	tier       3 if the script costs too much to run at each commit
//
// TestEveryCommandIsRun belongs to tier 1. It fails if a page has a command or a block that no step takes, unless its
// table names another test that reads the page.
package guide
