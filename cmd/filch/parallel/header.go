package parallel

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// This file finds the columns that a command names in tables as spreadsheets save them. A file alone does not show how
// to read it: "a;b" may be one column or two. The names in the command do. filch therefore considers other readings
// only if a name is unknown, which would otherwise be an error, so no working command changes its meaning.

// FindColumns looks for the columns that templates name, if l does not know all of them. It may change the separator
// of a file, skip its "sep=" line, and respell its names, so the caller must then make a new Language from Names. It
// must be called before Next. It returns an error if a table is ambiguous, or if it finds out why a name is missing.
func (r *Rows) FindColumns(l *Language, templates []string) error {
	if !l.lacksColumn(templates) {
		return nil
	}
	tables := slices.DeleteFunc(slices.Clone(r.readers), func(t *columnReader) bool { return !t.isAdaptable() })
	for _, t := range tables {
		if err := t.followSepLine(); err != nil {
			return err
		}
	}
	wanted := l.columnReferences(templates)
	missing := without(wanted, r.Names())
	foundIn := make(map[string]string) // the source of each missing name
	for _, t := range tables {
		if err := t.adapt(missing); err != nil {
			return err
		}
		for _, name := range t.foundNames {
			if other, ok := foundIn[name]; ok {
				return fmt.Errorf("{%s} could be a column of %s or of %s: rename one of the columns", name, other, t.sourceName)
			}
			foundIn[name] = t.sourceName
		}
	}
	missing = without(wanted, r.Names())
	for _, t := range tables {
		if err := t.explainMissing(missing); err != nil {
			return err
		}
	}
	return nil
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}

// isAdaptable reports whether the source is a text file with a header, and was not requested unchanged.
func (t *columnReader) isAdaptable() bool {
	return t.Header && t.splitter != nil && t.file != nil && t.file.textMode != rawText
}

// sepLinePattern matches the line with which a file tells Excel its separator.
var sepLinePattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(?i)"?sep=([^"])"?[,;\t ]*$`)
})

// followSepLine reads the header again from the next record if the first one declares the separator.
func (t *columnReader) followSepLine() error {
	match := sepLinePattern().FindStringSubmatch(t.headerRecord)
	if match == nil {
		return nil
	}
	if separator := match[1]; separator != t.splitter.separator {
		if !t.SeparatorIsDefault {
			return fmt.Errorf("%s begins with %q, but --colsep is %q: omit --colsep, or remove that line", t.sourceName, t.headerRecord, t.Separator)
		}
		t.splitter = csvSplitter(separator)
	}
	t.hasSepLine, t.SeparatorIsDefault = true, false
	return t.readHeader()
}

func csvSplitter(separator string) *columnSplitter {
	return &columnSplitter{separator: separator, quotes: QuotesAcross, isCSV: true}
}

// A reading is one way to split a header.
type reading struct {
	splitter *columnSplitter
	names    []string
}

// readingsWith returns the ways to split a record that give one of the wanted names. The first candidate is the
// source's own splitter. If anySeparator is set, the separators of spreadsheets follow.
func (t *columnReader) readingsWith(wanted []string, record string, anySeparator bool) (found []reading) {
	splitters := []*columnSplitter{t.splitter}
	if anySeparator {
		for _, s := range columnSeparators {
			splitters = append(splitters, csvSplitter(s.text))
		}
	}
	for _, s := range splitters {
		names, err := s.split(record)
		if err != nil || len(namesAmong(wanted, names)) == 0 {
			continue
		}
		isRepeat := func(r reading) bool { return len(names) == 1 || r.splitter.separator == s.separator }
		if !slices.ContainsFunc(found, isRepeat) {
			found = append(found, reading{s, names})
		}
	}
	return found
}

// isSpellingOf reports whether a column of a header is name, apart from case and surrounding white space.
func isSpellingOf(name, column string) bool {
	return strings.EqualFold(name, strings.TrimSpace(column))
}

// namesAmong returns the wanted names of which columns has a spelling.
func namesAmong(wanted, columns []string) []string {
	return slices.DeleteFunc(slices.Clone(wanted), func(name string) bool {
		return !slices.ContainsFunc(columns, func(column string) bool { return isSpellingOf(name, column) })
	})
}

// adapt switches to the reading of the header that has some of the missing names, if there is one.
func (t *columnReader) adapt(missing []string) error {
	readings := t.readingsWith(missing, t.headerRecord, t.SeparatorIsDefault)
	if len(readings) == 0 {
		return nil
	}
	if len(readings) > 1 {
		return fmt.Errorf("%s could separate its columns with %q or with %q: choose one with --colsep", t.sourceName, readings[0].splitter.separator, readings[1].splitter.separator)
	}
	if r := readings[0]; r.splitter != t.splitter {
		t.splitter, t.columnNames = r.splitter, t.trim(r.names)
	}
	t.foundNames = namesAmong(missing, t.columnNames)
	for _, name := range without(t.foundNames, t.columnNames) {
		matches := func(column string) bool { return isSpellingOf(name, column) }
		i := slices.IndexFunc(t.columnNames, matches)
		if j := slices.IndexFunc(t.columnNames[i+1:], matches); j >= 0 {
			return fmt.Errorf("{%s} could be the column %q or %q of %s: spell it as the header does", name, t.columnNames[i], t.columnNames[i+1+j], t.sourceName)
		}
		t.columnNames[i] = name
	}
	return nil
}

// maxLinesAboveHeader limits how far explainMissing searches for the real header.
const maxLinesAboveHeader = 20

// explainMissing returns an error if the missing names appear with another separator than --colsep, or in a later
// line. It does not skip to that line, because a mistyped name may equal a value. It consumes the source unless no name
// is missing.
func (t *columnReader) explainMissing(missing []string) error {
	if len(missing) == 0 {
		return nil
	}
	if found := t.readingsWith(missing, t.headerRecord, true); len(found) > 0 {
		if hint := separatorHint(t.sourceName, t.headerRecord, t.splitter.separator); hint != "" {
			return fmt.Errorf("{%s}: %s", namesAmong(missing, found[0].names)[0], hint)
		}
	}
	for range maxLinesAboveHeader {
		record, err := t.nextRecord()
		if err == io.EOF {
			break
		}
		if err != nil {
			return err
		}
		if found := t.readingsWith(missing, record, true); len(found) > 0 {
			return t.lateHeaderError(namesAmong(missing, found[0].names)[0])
		}
	}
	return nil
}

// lateHeaderError reports that the most recently read record looks like the header.
func (t *columnReader) lateHeaderError(name string) error {
	return fmt.Errorf("{%s}: %s looks like the header, but filch takes the names of the columns from the first line, %.60q: remove any title or comment above the header", name, t.position(), t.headerRecord)
}

// decimalCommaPattern matches a number with a decimal comma.
var decimalCommaPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[-+]?[0-9.]+,[0-9]+(?:[eE][-+]?[0-9]+)?$`)
})

// checkRow examines the most recently read row of a table for signs that its header was misread. They are errors if
// FindColumns chose the reading. Otherwise the user chose it, and gets a hint.
func (t *columnReader) checkRow(columns []string) error {
	if !t.isAdaptable() {
		return nil
	}
	isAdapted := len(t.foundNames) > 0
	if isAdapted && len(namesAmong(t.foundNames, columns)) == len(t.foundNames) {
		return t.lateHeaderError(t.foundNames[0])
	}
	if n := len(t.columnNames); len(columns) > n && !allBlank(columns[n:]) && (isAdapted || t.splitter.isCSV) {
		const remedy = "name every column, and put quotes around values that contain the separator"
		if isAdapted {
			return fmt.Errorf("%s has %d columns, but the header has %d: %s", t.position(), len(columns), n, remedy)
		}
		t.hintOnce("%s has %d columns, but the header has %d: %s", t.position(), len(columns), n, remedy)
	}
	if (isAdapted || t.hasSepLine) && t.splitter.separator != "," {
		if i := slices.IndexFunc(columns, decimalCommaPattern().MatchString); i >= 0 {
			t.hintOnce("%s has the value %s, which commands get unchanged: if they need a decimal point, save the table with decimal points", t.position(), columns[i])
		}
	}
	return nil
}
