package parallel

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// A Language is the set of replacement strings that templates may have. Templates that are parsed with it may be used by
// any number of goroutines; parsing is for one at a time.
type Language struct {
	tags                []replacementTag // those of the longest text first
	exprOpen, exprClose string           // around an expression: {= and =}
	columnNames         []string
	expressions         []Expression // of all templates, in the order of Row.Computed
	wrapsColumns        bool
	strictNames         bool
	isDefault           bool // it is shared, and has no expressions
}

// An Expression is a piece of Perl in a template.
type Expression struct {
	Code   string
	Column int // from 1, negative from the end: the value that it is for; 0: each value of a row
}

// ErrPerl refuses an expression where there is no program to evaluate it.
var ErrPerl = errors.New("a Perl expression ({= … =}) is not supported here: use the shell, for example $(printf %s {} | sed …)")

// Expressions returns those of the templates that were parsed, in the order of Row.Computed.
func (l *Language) Expressions() []Expression { return l.expressions }

// Replacements are the flags that change a Language.
type Replacements struct {
	Renamed map[string]string // the new text by the old one: {} {.} {/} {//} {/.} {#} {%}
	Defined []string          // "TAG EXPRESSION", as --rpl has it
	Plus    bool              // with those of --plus
	Parens  string            // what is around an expression, both halves in one; "" is {==}
	Names   []string          // of the columns, from a header
	Wraps   bool              // {-3} of two columns is the last one, as in Perl; else there is none
	Strict  bool              // {name} is an error if there are names of columns, and this is none
}

// A tag is the text of a replacement string, and its meaning.
type replacementTag struct {
	text          string         // "{.}"; {2.} and {name.} follow from the first brace
	pattern       *regexp.Regexp // the same with groups, such as {%(.+?)}; nil: text is all
	toReplacement func(groups []string) (replacement, error)
}

// A replacement is what a replacement string inserts.
type replacement struct {
	kind       replacementKind
	transform  func(string) string // for a value; nil: unchanged
	code       string              // an expression in Perl, or the text
	zeroPadded bool                // a number has zeros before it, as many as the largest one needs
	skipsRow   func([]string) bool // a row with these columns is left out; nil: none is
}

type replacementKind uint8

const (
	kindValue     replacementKind = iota // a value, or what of makes of it
	kindPerl                             // what an expression makes of it
	kindSeq                              // the number of the row
	kindSlot                             // the number of its slot
	kindTotal                            // the number of all rows
	kindShellText                        // the text in code, which a shell expands
)

// defaultTags are the replacement strings that need no flag.
var defaultTags = []replacementTag{
	fixedTag("{}", replacement{}),
	fixedTag("{.}", replacement{transform: withoutExtension}),
	fixedTag("{/}", replacement{transform: baseName}),
	fixedTag("{//}", replacement{transform: dirName}),
	fixedTag("{/.}", replacement{transform: stem}),
	fixedTag("{#}", replacement{kind: kindSeq}),
	fixedTag("{%}", replacement{kind: kindSlot}),
}

func fixedTag(text string, r replacement) replacementTag {
	return replacementTag{text: text, toReplacement: func([]string) (replacement, error) { return r, nil }}
}

// defaultLanguage is that of a run without flags for it.
var defaultLanguage = sync.OnceValue(func() *Language {
	l, err := NewLanguage(Replacements{})
	if err != nil {
		panic(err) // a bug: it defines nothing
	}
	l.isDefault = true
	return l
})

// NewLanguage makes a Language.
func NewLanguage(r Replacements) (*Language, error) {
	l := &Language{tags: slices.Clone(defaultTags), exprOpen: "{=", exprClose: "=}", columnNames: r.Names, wrapsColumns: r.Wraps, strictNames: r.Strict}
	for i, t := range l.tags {
		if now, ok := r.Renamed[t.text]; ok {
			if now == "" {
				return nil, fmt.Errorf("the replacement string %s cannot be renamed to an empty string", t.text)
			}
			l.tags[i].text = now
		}
	}
	if r.Plus {
		l.tags = append(l.tags, plusTags()...)
	}
	for _, d := range r.Defined {
		t, err := parseRplTag(d)
		if err != nil {
			return nil, fmt.Errorf("--rpl: %w", err)
		}
		l.tags = slices.DeleteFunc(l.tags, func(old replacementTag) bool { return old.text == t.text })
		l.tags = append(l.tags, t)
	}
	slices.SortStableFunc(l.tags, func(a, b replacementTag) int { return cmp.Compare(b.sortKey(), a.sortKey()) })
	if n := len(r.Parens); n > 0 {
		if n%2 == 1 {
			return nil, fmt.Errorf("--parens: %q must have an even length: its first half opens an expression and its second half closes it", r.Parens)
		}
		l.exprOpen, l.exprClose = r.Parens[:n/2], r.Parens[n/2:]
	}
	return l, nil
}

// sortKey orders tags: the longest text comes first, groups included, and of equal ones that without groups.
func (t *replacementTag) sortKey() int {
	if t.pattern != nil {
		return 2 * len(t.text)
	}
	return 2*len(t.text) + 1
}

// perlQuoteEscaper protects what stands between single quotes in Perl.
var perlQuoteEscaper = strings.NewReplacer(`\`, `\\`, `'`, `\'`)

// parseRplTag reads the argument of --rpl.
func parseRplTag(s string) (replacementTag, error) {
	text, code, ok := strings.Cut(s, " ")
	if !ok || text == "" {
		return replacementTag{}, fmt.Errorf("%q: give a replacement string followed by a Perl expression, such as '{..} s/\\.[^.]+\\.[^.]+$//'", s)
	}
	code = strings.TrimSpace(code)
	t := fixedTag(text, expressionReplacement(code))
	if !strings.Contains(text, "(") {
		return t, nil
	}
	t.toReplacement = func(groups []string) (replacement, error) {
		code, values := code, ""
		for i, g := range groups { // as variables: 2 and 1 side by side are 21, not 2.1
			n := strconv.Itoa(i + 1)
			code = strings.ReplaceAll(code, "$$"+n, "${g"+n+"}")
			values += "my $g" + n + " = '" + perlQuoteEscaper.Replace(g) + "'; "
		}
		return expressionReplacement(values + code), nil
	}
	return t.compilePattern()
}

// compilePattern compiles the pattern of a tag whose text has groups.
func (t replacementTag) compilePattern() (replacementTag, error) {
	var b strings.Builder
	b.WriteString("^")
	rest := t.text
	if strings.HasPrefix(rest, "{") { // a column may follow
		b.WriteString(`\{`)
		rest = rest[1:]
	}
	for rest != "" {
		begin := strings.IndexByte(rest, '(')
		end := strings.IndexByte(rest, ')')
		if begin < 0 || end < begin {
			b.WriteString(regexp.QuoteMeta(rest))
			break
		}
		b.WriteString(regexp.QuoteMeta(rest[:begin]) + rest[begin:end+1])
		rest = rest[end+1:]
	}
	var err error
	if t.pattern, err = regexp.Compile(b.String()); err != nil {
		err = fmt.Errorf("%q: the text in parentheses is not a valid regular expression (filch uses RE2 syntax): %w", t.text, err)
	}
	return t, err
}

// nativeExpressions are expressions that need no Perl: GNU parallel's manual defines its replacement strings by them, and scripts copy that.
var nativeExpressions = sync.OnceValue(func() map[string]func(string) string {
	return map[string]func(string) string{
		"":                          nil,
		"s:.*/::":                   baseName,
		`s:\.[^/.]+$::`:             withoutExtension,
		`s:.*/::; s:\.[^/.]+$::;`:   stem,
		"s:" + twoExtensions + "::": matchRemover(twoExtensions),
		"$_=uc($_)":                 strings.ToUpper,
		"$_=lc($_)":                 strings.ToLower,
	}
})

func expressionReplacement(code string) replacement {
	if of, ok := nativeExpressions()[code]; ok {
		return replacement{transform: of}
	}
	return replacement{kind: kindPerl, code: code}
}

// A field is a replacement string at its place in a template.
type placeholder struct {
	replacement
	column          int // from 1; negative from the end; 0 is all columns
	wrapsColumns    bool
	expressionIndex int // of its expression among those of the language
}

// parseField reads the replacement string at the start of s, and returns its length; 0: there is none.
func (l *Language) parseField(s string) (f placeholder, length int, err error) {
	if l.exprOpen != "" && strings.HasPrefix(s, l.exprOpen) {
		if end := strings.Index(s[len(l.exprOpen):], l.exprClose); end >= 0 {
			code := s[len(l.exprOpen) : len(l.exprOpen)+end]
			f.column, code = l.parseColumn(code)
			f.replacement = expressionReplacement(strings.TrimSpace(code))
			return f, len(l.exprOpen) + end + len(l.exprClose), nil
		}
	}
	for i := range l.tags {
		t := &l.tags[i]
		if t.pattern != nil {
			f, length, err = l.matchPatternTag(t, s)
		} else if length = t.matchLength(l, s, &f.column); length > 0 {
			f.replacement, err = t.toReplacement(nil)
		}
		if length > 0 || err != nil {
			return f, length, err
		}
	}
	return placeholder{}, 0, nil
}

// matchLength returns the length of the tag at the start of s, and the column that stands after its first brace; 0: it is not there.
func (t *replacementTag) matchLength(l *Language, s string, column *int) int {
	*column = 0
	if strings.HasPrefix(s, t.text) {
		return len(t.text)
	}
	if t.text[0] != '{' || t.text == "{#}" || t.text == "{%}" || s[0] != '{' {
		return 0
	}
	n, rest := l.parseColumn(s[1:])
	if len(rest) == len(s)-1 || !strings.HasPrefix(rest, t.text[1:]) {
		return 0
	}
	*column = n
	return len(s) - len(rest) + len(t.text) - 1
}

// matchPatternTag is the same for a tag with groups.
func (l *Language) matchPatternTag(t *replacementTag, s string) (f placeholder, length int, err error) {
	if s[0] != t.text[0] {
		return f, 0, nil
	}
	found := t.pattern.FindStringSubmatch(s)
	if found == nil && s[0] == '{' {
		column, rest := l.parseColumn(s[1:])
		if found = t.pattern.FindStringSubmatch("{" + rest); found != nil {
			f.column, length = column, len(s)-1-len(rest)
		}
	}
	if found == nil {
		return f, 0, nil
	}
	f.replacement, err = t.toReplacement(found[1:])
	return f, length + len(found[0]), err
}

// parseColumn reads the number or the name of a column off the front of s; 0 is all columns, as without any.
func (l *Language) parseColumn(s string) (column int, rest string) {
	longest := ""
	for i, name := range l.columnNames {
		if len(name) > len(longest) && strings.HasPrefix(s, name) {
			column, longest = i+1, name
		}
	}
	if column != 0 {
		return column, s[len(longest):]
	}
	digits := strings.TrimPrefix(s, "-")
	n := 0
	for n < len(digits) && digits[n] >= '0' && digits[n] <= '9' {
		column = min(column*10+int(digits[n]-'0'), math.MaxInt32)
		n++
	}
	if n == 0 {
		return 0, s
	}
	if len(digits) < len(s) {
		column = -column
	}
	return column, digits[n:]
}

// A part of a template is text, or a replacement string if field is not nil.
type templatePart struct {
	text        string
	placeholder *placeholder
}

// parse cuts line at its replacement strings. The name of a column that no input has is an error.
func (l *Language) parse(line string) (parts []templatePart, found bool, err error) {
	parts, found, err = l.splitParts(line)
	if err == nil {
		err = l.checkColumnNames(parts)
	}
	return parts, found, err
}

// splitParts is parse for any text.
func (l *Language) splitParts(line string) (parts []templatePart, found bool, err error) {
	text := 0 // start of the text not yet in parts
	for i := 0; i < len(line); {
		f, n, err := l.parseField(line[i:])
		if err != nil {
			return nil, false, err
		}
		if n == 0 {
			i++
			continue
		}
		if text < i {
			parts = append(parts, templatePart{text: line[text:i]})
		}
		f.wrapsColumns = l.wrapsColumns
		if f.kind == kindPerl {
			if l.isDefault {
				return nil, false, ErrPerl
			}
			f.expressionIndex = len(l.expressions)
			l.expressions = append(l.expressions, Expression{f.code, f.column})
		}
		if f.kind == kindShellText {
			parts = append(parts, templatePart{text: f.code})
		} else {
			parts = append(parts, templatePart{placeholder: &f})
		}
		found = true
		i += n
		text = i
	}
	if text < len(line) {
		parts = append(parts, templatePart{text: line[text:]})
	}
	return parts, found, nil
}

// columnNamePattern finds what looks like the name of a column: {first name.}. With one of the signs before it, it has a meaning to a shell or another program, as in ${x}.
var columnNamePattern = regexp.MustCompile(`(?:^|[^$%@#\\{])\{([\pL_][\pL\pN_-]*(?: [\pL\pN_-]+)*)(?:/?\.|//?)?\}`)

// awkKeywords begin a block of awk.
var awkKeywords = strings.Fields("print printf next nextfile exit return break continue getline delete if for while do")

// checkColumnNames returns an error for the name of a column that no input has: the command would get the name.
func (l *Language) checkColumnNames(parts []templatePart) error {
	if !l.strictNames || len(l.columnNames) == 0 {
		return nil
	}
	for _, p := range parts {
		for _, name := range columnNamePattern.FindAllStringSubmatch(p.text, -1) {
			if first, _, _ := strings.Cut(name[1], " "); !slices.Contains(awkKeywords, first) {
				return fmt.Errorf("{%s}: no input column has this name; the columns are %q. If you mean literal text, put a space after the opening brace", name[1], l.columnNames)
			}
		}
	}
	return nil
}
