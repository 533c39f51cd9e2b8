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

// A Language is the set of replacement strings that templates may contain. Only one goroutine at a time may parse with
// it, but the resulting templates are safe for concurrent use.
type Language struct {
	replacementDefs       []replacementDef // the replacement strings, with the longest text first
	exprOpen, exprClose   string           // the delimiters of a Perl expression, by default {= and =}
	columnNames           []string
	expressions           []Expression // the Perl expressions of all parsed templates, in the order of Row.Computed
	wrapsColumnIndex      bool
	rejectsUnknownColumns bool
	hasNoInputs           bool
	isDefault             bool // this is the shared defaultLanguage, which allows no Perl expressions
}

// An Expression is a piece of Perl in a template.
type Expression struct {
	Code   string
	Column int // the column that it applies to, from 1 or negative from the end; 0 means every column
}

// ErrPerl is returned for a Perl expression in a context that cannot evaluate it.
var ErrPerl = errors.New("a Perl expression ({= … =}) is not supported here: use the shell, for example $(printf %s {} | sed …)")

// Expressions returns the Perl expressions of all templates parsed so far, in the order of Row.Computed.
func (l *Language) Expressions() []Expression { return l.expressions }

// Replacements are the flags that change a Language.
type Replacements struct {
	Renamed map[string]string // new spellings for {} {.} {/} {//} {/.} {#} {%}, keyed by the default spelling
	Defined []string          // the arguments of --rpl, each in the form "TAG EXPRESSION"
	Plus    bool              // adds the replacement strings of --plus
	Parens  string            // both delimiters of a Perl expression in one string; "" means {==}
	Names   []string          // the column names, from a header
	Wraps   bool              // negative columns wrap around once, so {-3} of two columns is the last one
	Strict  bool              // {name} is an error if the columns have names and none of them matches

	// NoInputs is set for a command without any inputs. The strings that would stand for an input then stay as they
	// are, because they belong to a program such as xargs or find.
	NoInputs bool
}

// A replacementDef defines a replacement string: its text, and the replacement that it stands for.
type replacementDef struct {
	// text is the spelling of the replacement string, such as "{.}". A column may follow the opening brace, as in {2.}
	// or {name.}.
	text          string
	pattern       *regexp.Regexp // text as a pattern if it has groups, such as {%(.+?)}; otherwise nil
	toReplacement func(groups []string) (replacement, error)
}

// A replacement is what a replacement string inserts.
type replacement struct {
	kind       replacementKind
	transform  func(string) string // is applied to each input value; nil leaves values unchanged
	code       string              // the Perl expression for kindPerl, or the text for kindShellText
	zeroPadded bool                // pads a number with zeros to the width of the largest one
	skipsRow   func([]string) bool // reports whether a row with these columns is skipped; may be nil
}

type replacementKind uint8

const (
	kindValue     replacementKind = iota // an input value, after transform
	kindPerl                             // the result of a Perl expression
	kindSeq                              // the row's sequence number
	kindSlot                             // the row's job slot
	kindTotal                            // the total number of rows
	kindShellText                        // the text in replacement.code, which a shell expands
)

// defaultReplacementDefs are the replacement strings that need no flag.
var defaultReplacementDefs = []replacementDef{
	fixedReplacementDef("{}", replacement{}),
	fixedReplacementDef("{.}", replacement{transform: withoutExtension}),
	fixedReplacementDef("{/}", replacement{transform: baseName}),
	fixedReplacementDef("{//}", replacement{transform: dirName}),
	fixedReplacementDef("{/.}", replacement{transform: stem}),
	fixedReplacementDef("{#}", replacement{kind: kindSeq}),
	fixedReplacementDef("{%}", replacement{kind: kindSlot}),
}

func fixedReplacementDef(text string, r replacement) replacementDef {
	return replacementDef{text: text, toReplacement: func([]string) (replacement, error) { return r, nil }}
}

// defaultLanguage returns the Language of a run that has no flags for replacement strings.
var defaultLanguage = sync.OnceValue(func() *Language {
	l, err := NewLanguage(Replacements{})
	if err != nil {
		panic(err) // cannot happen without any definitions
	}
	l.isDefault = true
	return l
})

// NewLanguage makes a Language.
func NewLanguage(r Replacements) (*Language, error) {
	l := &Language{replacementDefs: slices.Clone(defaultReplacementDefs), exprOpen: "{=", exprClose: "=}", columnNames: r.Names, wrapsColumnIndex: r.Wraps, rejectsUnknownColumns: r.Strict}
	l.hasNoInputs = r.NoInputs
	for i, t := range l.replacementDefs {
		if now, ok := r.Renamed[t.text]; ok {
			if now == "" {
				return nil, fmt.Errorf("the replacement string %s cannot be renamed to an empty string", t.text)
			}
			l.replacementDefs[i].text = now
		}
	}
	if r.Plus {
		l.replacementDefs = append(l.replacementDefs, plusReplacementDefs()...)
	}
	for _, d := range r.Defined {
		t, err := parseRplDefinition(d)
		if err != nil {
			return nil, fmt.Errorf("--rpl: %w", err)
		}
		l.replacementDefs = slices.DeleteFunc(l.replacementDefs, func(old replacementDef) bool { return old.text == t.text })
		l.replacementDefs = append(l.replacementDefs, t)
	}
	slices.SortStableFunc(l.replacementDefs, func(a, b replacementDef) int { return cmp.Compare(b.matchPriority(), a.matchPriority()) })
	if n := len(r.Parens); n > 0 {
		if n%2 == 1 {
			return nil, fmt.Errorf("--parens: %q must have an even length: its first half opens an expression and its second half closes it", r.Parens)
		}
		l.exprOpen, l.exprClose = r.Parens[:n/2], r.Parens[n/2:]
	}
	return l, nil
}

// matchPriority ranks replacement strings for matching, the highest first. Longer texts rank higher, counting their regexp
// groups, and a text without groups beats one of equal length with groups.
func (t *replacementDef) matchPriority() int {
	if t.pattern != nil {
		return 2 * len(t.text)
	}
	return 2*len(t.text) + 1
}

// perlQuoteEscaper escapes text for use between single quotes in Perl.
var perlQuoteEscaper = strings.NewReplacer(`\`, `\\`, `'`, `\'`)

// parseRplDefinition parses the argument of --rpl.
func parseRplDefinition(s string) (replacementDef, error) {
	text, code, ok := strings.Cut(s, " ")
	if !ok || text == "" {
		return replacementDef{}, fmt.Errorf("%q: give a replacement string followed by a Perl expression, such as '{..} s/\\.[^.]+\\.[^.]+$//'", s)
	}
	code = strings.TrimSpace(code)
	t := fixedReplacementDef(text, expressionReplacement(code))
	if !strings.Contains(text, "(") {
		return t, nil
	}
	t.toReplacement = func(groups []string) (replacement, error) {
		code, values := code, ""
		// Pass the matched groups as Perl variables, so that 2 and 1 side by side give 21, not 2.1.
		for i, g := range groups {
			n := strconv.Itoa(i + 1)
			code = strings.ReplaceAll(code, "$$"+n, "${g"+n+"}")
			values += "my $g" + n + " = '" + perlQuoteEscaper.Replace(g) + "'; "
		}
		return expressionReplacement(values + code), nil
	}
	return t.compilePattern()
}

// compilePattern returns t with its pattern compiled from a text that contains groups.
func (t replacementDef) compilePattern() (replacementDef, error) {
	var b strings.Builder
	b.WriteString("^")
	rest := t.text
	if strings.HasPrefix(rest, "{") { // a column may follow the brace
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

// perlExpressionsInGo returns Go implementations of common Perl expressions, which therefore need no Perl. GNU parallel's
// manual defines its replacement strings by these expressions, and scripts copy them.
var perlExpressionsInGo = sync.OnceValue(func() map[string]func(string) string {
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
	if of, ok := perlExpressionsInGo()[code]; ok {
		return replacement{transform: of}
	}
	return replacement{kind: kindPerl, code: code}
}

// A placeholder is one occurrence of a replacement string in a template.
type placeholder struct {
	replacement
	column           int // the input column to insert, from 1; negative counts from the end; 0 is all columns
	wrapsColumnIndex bool
	expressionIndex  int // for a Perl expression, its index in Language.expressions
}

// parsePlaceholder parses the replacement string at the start of s and returns its length, which is 0 if there is none.
func (l *Language) parsePlaceholder(s string) (f placeholder, length int, err error) {
	if l.exprOpen != "" && strings.HasPrefix(s, l.exprOpen) {
		if end := strings.Index(s[len(l.exprOpen):], l.exprClose); end >= 0 {
			code := s[len(l.exprOpen) : len(l.exprOpen)+end]
			f.column, code = l.parseColumn(code)
			f.replacement = expressionReplacement(strings.TrimSpace(code))
			return f, len(l.exprOpen) + end + len(l.exprClose), nil
		}
	}
	for i := range l.replacementDefs {
		t := &l.replacementDefs[i]
		if t.pattern != nil {
			f, length, err = l.matchPatternDef(t, s)
		} else if length = t.matchLength(l, s, &f.column); length > 0 {
			f.replacement, err = t.toReplacement(nil)
		}
		if length > 0 || err != nil {
			return f, length, err
		}
	}
	return placeholder{}, 0, nil
}

// matchLength returns the length of the replacement string t at the start of s, or 0 if s does not start with it. It
// sets column to the column that follows the opening brace, if any.
func (t *replacementDef) matchLength(l *Language, s string, column *int) int {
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

// matchPatternDef matches a replacement string that has regexp groups at the start of s. It returns the placeholder and
// the length of the match, which is 0 if there is none.
func (l *Language) matchPatternDef(t *replacementDef, s string) (f placeholder, length int, err error) {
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

// parseColumn parses a column number or name at the start of s. It returns 0, which stands for all columns, if there is
// none.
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

// A templatePart is either literal text or, if placeholder is not nil, a replacement string.
type templatePart struct {
	text        string
	placeholder *placeholder
}

// parse splits line into text and replacement strings, and reports whether it found any replacement string. It returns
// an error for an unknown column name.
func (l *Language) parse(line string) (parts []templatePart, found bool, err error) {
	parts, found, err = l.splitParts(line)
	if err == nil {
		err = l.checkColumnNames(parts)
	}
	return parts, found, err
}

// splitParts is like parse, but treats unknown column names as text.
func (l *Language) splitParts(line string) (parts []templatePart, found bool, err error) {
	text := 0 // start of the text not yet in parts
	for i := 0; i < len(line); {
		f, n, err := l.parsePlaceholder(line[i:])
		if err != nil {
			return nil, false, err
		}
		if n == 0 || l.staysText(f, line[:i]) {
			i += max(n, 1)
			continue
		}
		if text < i {
			parts = append(parts, templatePart{text: line[text:i]})
		}
		f.wrapsColumnIndex = l.wrapsColumnIndex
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

// staysText reports whether the replacement string f, which follows the given text, is left unchanged because there are
// no inputs. That includes the shell's ${#}.
func (l *Language) staysText(f placeholder, before string) bool {
	standsForInput := f.kind == kindValue || f.kind == kindPerl
	return l.hasNoInputs && (standsForInput || strings.HasSuffix(before, "$"))
}

// columnNamePattern matches text that looks like a reference to a named column, such as {first name.}. It skips braces
// after characters that give them a meaning to a shell or another program, as in ${x}.
var columnNamePattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?:^|[^$%@#\\{])\{([\pL_][\pL\pN_-]*(?: [\pL\pN_-]+)*)(?:/?\.|//?)?\}`)
})

// awkKeywords lists words that may begin an awk block, which must not be mistaken for a column name.
var awkKeywords = strings.Fields("print printf next nextfile exit return break continue getline delete if for while do")

func isAwkBlock(text string) bool {
	first, _, _ := strings.Cut(text, " ")
	return slices.Contains(awkKeywords, first)
}

// lacksColumn reports whether parsing one of the templates would fail because of an unknown column name.
func (l *Language) lacksColumn(templates []string) bool {
	scratch := *l
	scratch.expressions = nil
	return slices.ContainsFunc(templates, func(text string) bool {
		parts, _, _ := scratch.splitParts(text) // parsing the template reports any error
		return l.checkColumnNames(parts) != nil
	})
}

// columnReferences returns the column names that the templates refer to, whether or not l knows them.
func (l *Language) columnReferences(templates []string) (names []string) {
	nameless := *l
	nameless.columnNames, nameless.expressions = nil, nil
	for _, text := range templates {
		parts, _, _ := nameless.splitParts(text) // parsing the template reports any error
		for _, p := range parts {
			// The pattern includes the character before a name, so adjacent names need one between them.
			for _, match := range columnNamePattern().FindAllStringSubmatch(strings.ReplaceAll(p.text, "}{", "} {"), -1) {
				if name := match[1]; !isAwkBlock(name) && !slices.Contains(names, name) {
					names = append(names, name)
				}
			}
		}
	}
	return names
}

// checkColumnNames returns an error if the text refers to a column name that no input has. Otherwise the command would
// silently get the name in place of a value.
func (l *Language) checkColumnNames(parts []templatePart) error {
	if !l.rejectsUnknownColumns || len(l.columnNames) == 0 {
		return nil
	}
	for _, p := range parts {
		for _, name := range columnNamePattern().FindAllStringSubmatch(p.text, -1) {
			if !isAwkBlock(name[1]) {
				return fmt.Errorf("{%s}: no input column has this name; the columns are %q. If you mean literal text, put a space after the opening brace", name[1], l.columnNames)
			}
		}
	}
	return nil
}
