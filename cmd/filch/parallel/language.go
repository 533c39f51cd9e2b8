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
	tags        []tag  // those of the longest text first
	open, close string // around an expression: {= and =}
	names       []string
	codes       []Expression // of all templates, in the order of Row.Computed
	wraps       bool
	strict      bool
	plain       bool // it is shared, and has no expressions
}

// An Expression is a piece of Perl in a template.
type Expression struct {
	Code   string
	Column int // from 1, negative from the end: the value that it is for; 0: each value of a row
}

// ErrPerl refuses an expression where there is no program to evaluate it.
var ErrPerl = errors.New("a Perl expression ({= … =}) is not supported here: use the shell, for example $(printf %s {} | sed …)")

// Expressions returns those of the templates that were parsed, in the order of Row.Computed.
func (l *Language) Expressions() []Expression { return l.codes }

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
type tag struct {
	text    string         // "{.}"; {2.} and {name.} follow from the first brace
	pattern *regexp.Regexp // the same with groups, such as {%(.+?)}; nil: text is all
	meaning func(groups []string) (replacement, error)
}

// A replacement is what a replacement string inserts.
type replacement struct {
	kind   kind
	of     func(string) string // for a value; nil: unchanged
	code   string              // an expression in Perl, or the text
	padded bool                // a number has zeros before it, as many as the largest one needs
	skip   func([]string) bool // a row with these columns is left out; nil: none is
}

type kind uint8

const (
	aValue kind = iota // a value, or what of makes of it
	aCode              // what an expression makes of it
	aSeq               // the number of the row
	aSlot              // the number of its slot
	aTotal             // the number of all rows
	aText              // the text in code, which a shell expands
)

// plainTags are the replacement strings that need no flag.
var plainTags = []tag{
	fixed("{}", replacement{}),
	fixed("{.}", replacement{of: withoutExtension}),
	fixed("{/}", replacement{of: baseName}),
	fixed("{//}", replacement{of: directory}),
	fixed("{/.}", replacement{of: stem}),
	fixed("{#}", replacement{kind: aSeq}),
	fixed("{%}", replacement{kind: aSlot}),
}

func fixed(text string, r replacement) tag {
	return tag{text: text, meaning: func([]string) (replacement, error) { return r, nil }}
}

// plainLanguage is that of a run without flags for it.
var plainLanguage = sync.OnceValue(func() *Language {
	l, err := NewLanguage(Replacements{})
	if err != nil {
		panic(err) // a bug: it defines nothing
	}
	l.plain = true
	return l
})

// NewLanguage makes a Language.
func NewLanguage(r Replacements) (*Language, error) {
	l := &Language{tags: slices.Clone(plainTags), open: "{=", close: "=}", names: r.Names, wraps: r.Wraps, strict: r.Strict}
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
		t, err := defined(d)
		if err != nil {
			return nil, fmt.Errorf("--rpl: %w", err)
		}
		l.tags = slices.DeleteFunc(l.tags, func(old tag) bool { return old.text == t.text })
		l.tags = append(l.tags, t)
	}
	slices.SortStableFunc(l.tags, func(a, b tag) int { return cmp.Compare(b.length(), a.length()) })
	if n := len(r.Parens); n > 0 {
		if n%2 == 1 {
			return nil, fmt.Errorf("--parens: %q must have an even length: its first half opens an expression and its second half closes it", r.Parens)
		}
		l.open, l.close = r.Parens[:n/2], r.Parens[n/2:]
	}
	return l, nil
}

// length orders tags: the longest text comes first, groups included, and of equal ones that without groups.
func (t *tag) length() int {
	if t.pattern != nil {
		return 2 * len(t.text)
	}
	return 2*len(t.text) + 1
}

// perlQuotes protects what stands between single quotes in Perl.
var perlQuotes = strings.NewReplacer(`\`, `\\`, `'`, `\'`)

// defined reads the argument of --rpl.
func defined(s string) (tag, error) {
	text, code, ok := strings.Cut(s, " ")
	if !ok || text == "" {
		return tag{}, fmt.Errorf("%q: give a replacement string followed by a Perl expression, such as '{..} s/\\.[^.]+\\.[^.]+$//'", s)
	}
	code = strings.TrimSpace(code)
	t := fixed(text, expression(code))
	if !strings.Contains(text, "(") {
		return t, nil
	}
	t.meaning = func(groups []string) (replacement, error) {
		code, values := code, ""
		for i, g := range groups { // as variables: 2 and 1 side by side are 21, not 2.1
			n := strconv.Itoa(i + 1)
			code = strings.ReplaceAll(code, "$$"+n, "${g"+n+"}")
			values += "my $g" + n + " = '" + perlQuotes.Replace(g) + "'; "
		}
		return expression(values + code), nil
	}
	return t.withGroups()
}

// withGroups compiles the pattern of a tag whose text has groups.
func (t tag) withGroups() (tag, error) {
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

// natives are expressions that need no Perl: GNU parallel's manual defines its replacement strings by them, and scripts copy that.
var natives = sync.OnceValue(func() map[string]func(string) string {
	return map[string]func(string) string{
		"":                          nil,
		"s:.*/::":                   baseName,
		`s:\.[^/.]+$::`:             withoutExtension,
		`s:.*/::; s:\.[^/.]+$::;`:   stem,
		"s:" + twoExtensions + "::": cut(twoExtensions),
		"$_=uc($_)":                 strings.ToUpper,
		"$_=lc($_)":                 strings.ToLower,
	}
})

func expression(code string) replacement {
	if of, ok := natives()[code]; ok {
		return replacement{of: of}
	}
	return replacement{kind: aCode, code: code}
}

// A field is a replacement string at its place in a template.
type field struct {
	replacement
	column int // from 1; negative from the end; 0 is all columns
	wraps  bool
	place  int // of its expression among those of the language
}

// next reads the replacement string at the start of s, and returns its length; 0: there is none.
func (l *Language) next(s string) (f field, length int, err error) {
	if l.open != "" && strings.HasPrefix(s, l.open) {
		if end := strings.Index(s[len(l.open):], l.close); end >= 0 {
			code := s[len(l.open) : len(l.open)+end]
			f.column, code = l.column(code)
			f.replacement = expression(strings.TrimSpace(code))
			return f, len(l.open) + end + len(l.close), nil
		}
	}
	for i := range l.tags {
		t := &l.tags[i]
		if t.pattern != nil {
			f, length, err = l.matches(t, s)
		} else if length = t.matches(l, s, &f.column); length > 0 {
			f.replacement, err = t.meaning(nil)
		}
		if length > 0 || err != nil {
			return f, length, err
		}
	}
	return field{}, 0, nil
}

// matches returns the length of the tag at the start of s, and the column that stands after its first brace; 0: it is not there.
func (t *tag) matches(l *Language, s string, column *int) int {
	*column = 0
	if strings.HasPrefix(s, t.text) {
		return len(t.text)
	}
	if t.text[0] != '{' || t.text == "{#}" || t.text == "{%}" || s[0] != '{' {
		return 0
	}
	n, rest := l.column(s[1:])
	if len(rest) == len(s)-1 || !strings.HasPrefix(rest, t.text[1:]) {
		return 0
	}
	*column = n
	return len(s) - len(rest) + len(t.text) - 1
}

// matches is the same for a tag with groups.
func (l *Language) matches(t *tag, s string) (f field, length int, err error) {
	if s[0] != t.text[0] {
		return f, 0, nil
	}
	found := t.pattern.FindStringSubmatch(s)
	if found == nil && s[0] == '{' {
		column, rest := l.column(s[1:])
		if found = t.pattern.FindStringSubmatch("{" + rest); found != nil {
			f.column, length = column, len(s)-1-len(rest)
		}
	}
	if found == nil {
		return f, 0, nil
	}
	f.replacement, err = t.meaning(found[1:])
	return f, length + len(found[0]), err
}

// column reads the number or the name of a column off the front of s; 0 is all columns, as without any.
func (l *Language) column(s string) (column int, rest string) {
	longest := ""
	for i, name := range l.names {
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
type part struct {
	text  string
	field *field
}

// parse cuts line at its replacement strings. The name of a column that no input has is an error.
func (l *Language) parse(line string) (parts []part, found bool, err error) {
	parts, found, err = l.cut(line)
	if err == nil {
		err = l.unknownColumn(parts)
	}
	return parts, found, err
}

// cut is parse for any text.
func (l *Language) cut(line string) (parts []part, found bool, err error) {
	text := 0 // start of the text not yet in parts
	for i := 0; i < len(line); {
		f, n, err := l.next(line[i:])
		if err != nil {
			return nil, false, err
		}
		if n == 0 {
			i++
			continue
		}
		if text < i {
			parts = append(parts, part{text: line[text:i]})
		}
		f.wraps = l.wraps
		if f.kind == aCode {
			if l.plain {
				return nil, false, ErrPerl
			}
			f.place = len(l.codes)
			l.codes = append(l.codes, Expression{f.code, f.column})
		}
		if f.kind == aText {
			parts = append(parts, part{text: f.code})
		} else {
			parts = append(parts, part{field: &f})
		}
		found = true
		i += n
		text = i
	}
	if text < len(line) {
		parts = append(parts, part{text: line[text:]})
	}
	return parts, found, nil
}

// aName finds what looks like the name of a column: {first name.}. With one of the signs before it, it has a meaning to a shell or another program, as in ${x}.
var aName = regexp.MustCompile(`(?:^|[^$%@#\\{])\{([\pL_][\pL\pN_-]*(?: [\pL\pN_-]+)*)(?:/?\.|//?)?\}`)

// awkWords begin a block of awk.
var awkWords = strings.Fields("print printf next nextfile exit return break continue getline delete if for while do")

// unknownColumn returns an error for the name of a column that no input has: the command would get the name.
func (l *Language) unknownColumn(parts []part) error {
	if !l.strict || len(l.names) == 0 {
		return nil
	}
	for _, p := range parts {
		for _, name := range aName.FindAllStringSubmatch(p.text, -1) {
			if first, _, _ := strings.Cut(name[1], " "); !slices.Contains(awkWords, first) {
				return fmt.Errorf("{%s}: no input column has this name; the columns are %q. If you mean literal text, put a space after the opening brace", name[1], l.names)
			}
		}
	}
	return nil
}
