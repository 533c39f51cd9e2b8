package sourcerules

import (
	"fmt"
	"go/ast"
	"iter"
	"regexp"
	"slices"
	"strings"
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

var (
	// leadingIdentifier matches a first word that only a name can be, because it begins with a small letter or has a
	// capital after a small letter.
	leadingIdentifier = regexp.MustCompile(`^([a-z]\w*|\w*[a-z][A-Z]\w*)[ ,]`)
	// leadingFunction matches a first word that its verb shows to be the name of a function, as in "Open returns".
	leadingFunction = regexp.MustCompile(`^(\w+) (?:returns|reports whether) `)
	// leadingDefinition matches the customary beginning of a type's comment, which is an article, a single word and a
	// verb, as in "A Lease is" or "An offer holds".
	leadingDefinition = regexp.MustCompile(`^An? (\w+) [a-z]*[a-rt-z]s `)
)

// ordinaryWords lists the words that match those patterns although they begin an ordinary sentence.
var ordinaryWords = []string{"It", "This", "filch", "macOS", "MessagePack", "WebAssembly"}

// checkDocNames finds doc comments in the product that a renaming has left behind: a comment that begins with a name
// must begin with the name of its declaration. A comment may instead begin with an ordinary sentence. Groups of
// declarations are not checked, because their comments often describe several names.
func checkDocNames(h *house) (complaints []string) {
	for _, s := range h.sources {
		if s.test || within(s.dir, "testbed") {
			continue
		}
		for _, decl := range s.file.Decls {
			leading, declared := leadingAndDeclaredNames(decl)
			if leading == "" || slices.Contains(declared, leading) {
				continue
			}
			complaints = append(complaints, fmt.Sprintf("%s: the comment of %s begins with %s; begin it with the declared name", s.at(decl), declared[0], leading))
		}
	}
	return complaints
}

// leadingAndDeclaredNames returns the name that the doc comment of decl begins with, and the names that decl declares.
// The leading name is empty if the comment begins with no name, or if decl is a group or an import.
func leadingAndDeclaredNames(decl ast.Decl) (leading string, declared []string) {
	switch d := decl.(type) {
	case *ast.FuncDecl:
		return leadingName(d.Doc, leadingIdentifier, leadingFunction), []string{d.Name.Name}
	case *ast.GenDecl:
		if d.Lparen.IsValid() {
			return "", nil
		}
		switch spec := d.Specs[0].(type) {
		case *ast.TypeSpec:
			return leadingName(d.Doc, leadingIdentifier, leadingDefinition), []string{spec.Name.Name}
		case *ast.ValueSpec:
			for _, name := range spec.Names {
				declared = append(declared, name.Name)
			}
			return leadingName(d.Doc, leadingIdentifier), declared
		}
	}
	return "", nil
}

// leadingName returns the name that one of the patterns finds at the beginning of a comment, or "" if none finds one.
// The comment may be nil.
func leadingName(doc *ast.CommentGroup, patterns ...*regexp.Regexp) string {
	text := strings.Join(strings.Fields(doc.Text()), " ")
	for _, pattern := range patterns {
		found := pattern.FindStringSubmatch(text)
		if found != nil && !slices.Contains(ordinaryWords, found[1]) {
			return found[1]
		}
	}
	return ""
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

// commentLines yields every line of the file's comments, those behind code included, without directives.
func commentLines(s *source) iter.Seq2[*ast.Comment, string] {
	return func(yield func(*ast.Comment, string) bool) {
		for _, group := range s.file.Comments {
			for _, c := range group.List {
				if strings.HasPrefix(c.Text, "//go:") {
					continue
				}
				for line := range strings.Lines(c.Text) {
					if !yield(c, line) {
						return
					}
				}
			}
		}
	}
}
