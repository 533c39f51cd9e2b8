package filch_test

import (
	"fmt"
	"go/ast"
	"go/format"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	// go test compiles these first, so that TestSamplesCompile finds them. Else two go commands compile them at the same time.
	_ "github.com/filchsched/filch/exec/fork"
	_ "github.com/filchsched/filch/node/nodetest"
)

// checkPackageComments wants one comment per package that says what it is for.
// Packages that consist of tests are left out.
func checkPackageComments(h *house) (complaints []string) {
	first := make(map[string]*source) // by folder, the file to complain about
	var folders []string
	documented := make(map[string]bool)
	for _, s := range h.sources {
		if s.test {
			continue
		}
		if first[s.dir] == nil {
			first[s.dir] = s
			folders = append(folders, s.dir)
		}
		if text := s.file.Doc.Text(); text != "" {
			documented[s.dir] = true
			if want := "Package " + s.file.Name.Name + " "; s.file.Name.Name != "main" && !strings.HasPrefix(text, want) {
				complaints = append(complaints, fmt.Sprintf("%s: the package comment does not begin with %q", s.at(s.file.Name), want))
			}
		}
	}
	for _, folder := range folders {
		if !documented[folder] {
			complaints = append(complaints, fmt.Sprintf("%s: package %s has no package comment; write it in doc.go", first[folder].path, folder))
		}
	}
	return complaints
}

// checkStableAPI wants every exported name of the stable packages documented.
// A group of constants or variables may share one comment; fields and interface
// methods fall under their type's.
func checkStableAPI(h *house) (complaints []string) {
	for _, s := range h.sources {
		if s.test || !slices.Contains(stable, s.dir) {
			continue
		}
		for _, decl := range s.file.Decls {
			for _, name := range undocumented(decl) {
				complaints = append(complaints, fmt.Sprintf("%s: exported %s has no comment", s.at(name), name.Name))
			}
		}
	}
	return complaints
}

// undocumented returns the exported names that decl declares without a comment.
func undocumented(decl ast.Decl) (names []*ast.Ident) {
	switch d := decl.(type) {
	case *ast.FuncDecl:
		if d.Doc.Text() == "" && d.Name.IsExported() && receiverIsExported(d) {
			names = append(names, d.Name)
		}
	case *ast.GenDecl:
		for _, spec := range d.Specs {
			switch spec := spec.(type) {
			case *ast.TypeSpec:
				if spec.Name.IsExported() && d.Doc.Text()+spec.Doc.Text() == "" {
					names = append(names, spec.Name)
				}
			case *ast.ValueSpec:
				if d.Doc.Text()+spec.Doc.Text()+spec.Comment.Text() != "" {
					continue
				}
				for _, name := range spec.Names {
					if name.IsExported() {
						names = append(names, name)
					}
				}
			}
		}
	}
	return names
}

// receiverIsExported is true of plain functions, too.
func receiverIsExported(d *ast.FuncDecl) bool {
	if d.Recv == nil || len(d.Recv.List) == 0 {
		return true
	}
	for t := d.Recv.List[0].Type; ; {
		switch x := t.(type) {
		case *ast.StarExpr:
			t = x.X
		case *ast.IndexExpr:
			t = x.X
		case *ast.IndexListExpr:
			t = x.X
		case *ast.Ident:
			return x.IsExported()
		default:
			return true // better one complaint too many
		}
	}
}

// namedTest is the name of a test as documents write it.
var namedTest = regexp.MustCompile("`((?:Test|Fuzz|Benchmark)[A-Z]\\w*)`")

// checkNamedTests keeps a promise from being held by a test that was renamed or
// removed.
func checkNamedTests(h *house) (complaints []string) {
	exists := make(map[string]bool)
	for _, s := range h.sources {
		for _, decl := range s.file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && s.test && f.Recv == nil {
				exists[f.Name.Name] = true
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(h.documents)) {
		for _, found := range namedTest.FindAllStringSubmatch(h.documents[name], -1) {
			if test := found[1]; !exists[test] {
				complaints = append(complaints, fmt.Sprintf("%s: there is no test %s", name, test))
			}
		}
	}
	return complaints
}

// link is a Markdown link's target.
var link = regexp.MustCompile(`\]\(([^()\s]+)\)`)

// checkLinks reports links to files of the repository that do not exist, and links to headings that a Markdown file
// does not have. It ignores links to the web.
func checkLinks(h *house) (complaints []string) {
	for _, name := range slices.Sorted(maps.Keys(h.documents)) {
		for _, found := range link.FindAllStringSubmatch(h.documents[name], -1) {
			target, anchor, _ := strings.Cut(found[1], "#")
			if strings.Contains(target, ":") {
				continue
			}
			file := name
			if target != "" {
				file = path.Join(path.Dir(name), target)
			}
			text, isDocument := h.documents[file]
			switch {
			case !h.paths[file]:
				complaints = append(complaints, fmt.Sprintf("%s: the link to %s leads nowhere", name, target))
			case isDocument && anchor != "" && !anchors(text)[anchor]:
				complaints = append(complaints, fmt.Sprintf("%s: %s has no heading with the anchor #%s", name, file, anchor))
			}
		}
	}
	return complaints
}

var (
	// heading matches a Markdown heading and captures its text.
	heading = regexp.MustCompile(`^#{1,6} +(.*\S)`)
	// notInAnchor matches the parts of a heading that GitHub omits from its anchor: link targets and punctuation.
	notInAnchor = regexp.MustCompile(link.String() + `|[^\pL\pN_ -]`)
)

// anchors returns the anchors that GitHub generates for the headings of a Markdown document. A repeated heading gets
// the suffix -1, -2 and so on.
func anchors(text string) map[string]bool {
	all := make(map[string]bool)
	inCode := false
	for line := range strings.Lines(text) {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			inCode = !inCode
		}
		found := heading.FindStringSubmatch(line)
		if inCode || found == nil {
			continue
		}
		base := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(found[1]), ""), " ", "-")
		anchor := base
		for n := 1; all[anchor]; n++ {
			anchor = fmt.Sprintf("%s-%d", base, n)
		}
		all[anchor] = true
	}
	return all
}

var (
	// code is what documents put between backticks.
	code = regexp.MustCompile("`([^`\n]+)`")
	// ownPath is a file or folder below a top folder, as documents name it.
	ownPath = regexp.MustCompile(`^(?:cmd|docs|examples|exec|gossip|node|steal|testbed|topology)/[\w./-]+$`)
	// makeTarget is the target of a make command.
	makeTarget = regexp.MustCompile(`^make ([a-z][a-z-]*)`)
)

// checkMentions looks for the files, folders and make targets that documents name between backticks.
func checkMentions(h *house) (complaints []string) {
	for _, name := range slices.Sorted(maps.Keys(h.documents)) {
		for _, found := range code.FindAllStringSubmatch(h.documents[name], -1) {
			if p := found[1]; ownPath.MatchString(p) && !h.paths[path.Clean(p)] {
				complaints = append(complaints, fmt.Sprintf("%s: there is no %s", name, p))
			}
			if t := makeTarget.FindStringSubmatch(found[1]); t != nil && !strings.Contains("\n"+h.makefile, "\n"+t[1]+":") {
				complaints = append(complaints, fmt.Sprintf("%s: there is no target %s in the Makefile", name, t[1]))
			}
		}
	}
	return complaints
}

// sourceName matches a file of Go in a comment, with the word before it. Names with capitals stand for several files.
var sourceName = regexp.MustCompile(`(\S+ )?\b([a-z0-9/_-]+\.go)\b`)

// checkSourceNames looks for the files that comments name. Those of other projects follow a possessive: "the runtime's proc.go".
func checkSourceNames(h *house) (complaints []string) {
	for _, s := range h.sources {
		for comment, line := range commentLines(s) {
			for _, found := range sourceName.FindAllStringSubmatch(line, -1) {
				before, name := strings.TrimSpace(found[1]), found[2]
				if strings.HasSuffix(before, "'s") || strings.HasSuffix(before, "its") || strings.HasPrefix(name, "_") {
					continue
				}
				if !slices.ContainsFunc(h.sources, func(o *source) bool { return strings.HasSuffix("/"+o.path, "/"+name) }) {
					complaints = append(complaints, fmt.Sprintf("%s: there is no %s", s.at(comment), name))
				}
			}
		}
	}
	return complaints
}

// promises is the page that names a test for each promise.
const promises = "docs/promises.md"

// checkPromises wants a test, a file of tests or a make target in the last cell of each row of the promises.
func checkPromises(h *house) (complaints []string) {
	for line := range strings.Lines(h.documents[promises]) {
		cells := strings.Split(strings.TrimSpace(line), " | ")
		if !strings.HasPrefix(line, "| ") || cells[0] == "| promise" {
			continue
		}
		holder := cells[len(cells)-1]
		if !namedTest.MatchString(holder) && !strings.Contains(holder, "_test.go`") && !strings.Contains(holder, "`make ") {
			complaints = append(complaints, fmt.Sprintf("%s: no test holds %q: name one, or drop the promise", promises, strings.TrimPrefix(cells[0], "| ")))
		}
	}
	return complaints
}

// mostWords limits the length of the pages that people read first, in words as wc counts them. Meet a limit by moving
// facts to another page or to a package comment, never by dropping words from sentences.
var mostWords = map[string]int{"README.md": 975, "ARCHITECTURE.md": 3000, "docs/benchmarks.md": 2350}

func checkWords(h *house) (complaints []string) {
	for _, name := range slices.Sorted(maps.Keys(mostWords)) {
		if n := len(strings.Fields(h.documents[name])); n > mostWords[name] {
			complaints = append(complaints, fmt.Sprintf("%s: %d words, %d at most: move details to docs/ or to a package comment", name, n, mostWords[name]))
		}
	}
	return complaints
}

// program is a sample that is a whole program.
var program = regexp.MustCompile("(?s)\n```go\n((?://[^\n]*\n)*package main\n.*?)```\n")

// TestSamplesCompile takes the programs out of the documents, as a reader would, and compiles them. In CI vet looks at them: it reads
// every library for that, which takes minutes, and the next steps of CI need the same.
func TestSamplesCompile(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles all libraries once more where the race detector's tests have other settings")
	}
	ask := []string{"list", "-export"}
	if os.Getenv("CI") == "true" {
		ask = []string{"vet"}
	}
	h, err := readHouse(".")
	if err != nil {
		t.Fatal(err)
	}
	if !program.MatchString(h.documents["README.md"]) {
		t.Error("README.md has no program in Go")
	}
	for _, name := range slices.Sorted(maps.Keys(h.documents)) {
		for i, found := range program.FindAllStringSubmatch(h.documents[name], -1) {
			file := filepath.Join(t.TempDir(), "main.go")
			if err := os.WriteFile(file, []byte(found[1]), 0o600); err != nil {
				t.Fatal(err)
			}
			if out, err := exec.CommandContext(t.Context(), "go", append(ask, file)...).CombinedOutput(); err != nil {
				t.Errorf("program %d of %s: %v\n%s", i+1, name, err, out)
			}
			if tidy, err := format.Source([]byte(found[1])); err != nil || string(tidy) != found[1] {
				t.Errorf("program %d of %s is not formatted (%v)", i+1, name, err)
			}
		}
	}
}
