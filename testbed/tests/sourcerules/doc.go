// Package sourcerules checks that the repository keeps its own rules: which package may import which, which packages must
// be pure, what must be documented, and that the documents name only files, tests and make targets that exist.
// ARCHITECTURE.md gives the reasons for the rules.
//
// The package consists of tests. TestHouse parses every Go file and reads every document of the repository, whatever
// their build constraints, and applies each rule to them. It compiles nothing. Only TestSamplesCompile runs the
// compiler, and therefore needs the build tag "system".
//
// To add a rule, list it in rules_test.go and add a small source that breaks it to planted_test.go.
// TestEveryRuleCanFail requires such a source for each rule.
//
// No rule limits the length of a file, a package or a page. Such limits move code around without making it simpler,
// and they reward compressed writing.
package sourcerules
