package parallel

import (
	"fmt"
	"strings"
)

// columnSeparators lists the separators that spreadsheets write, with their names and their spelling for --colsep.
var columnSeparators = []struct{ text, name, flag string }{
	{"\t", "tabs", `'\t'`}, {";", "semicolons", "';'"}, {",", "commas", ","},
}

// checkSeparators gives a hint if the first record of a file shows that its lines or columns have other separators than
// the expected ones.
func (t *columnReader) checkSeparators(record string) {
	if t.checkedSeparators || t.Hint == nil || t.file == nil || record == "" {
		return
	}
	t.checkedSeparators = true
	if t.isTable() && sepLinePattern().MatchString(record) {
		t.Hint(fmt.Sprintf("%s begins with %q, which counts as a line of the table: use --skip-first-line, or --header : with the name of a column in the command", t.sourceName, record))
	} else if t.file.textMode == textLF && strings.Count(record, "\r") > 1 { // as in Excel's format "CSV (Macintosh)"
		t.Hint(fmt.Sprintf(`%s seems to end its lines with carriage returns alone: to split at these, use --delimiter '\r'`, t.sourceName))
	} else if t.splitter != nil && (t.isTable() || t.splitter.separator == ",") {
		if hint := separatorHint(t.sourceName, record, t.splitter.separator); hint != "" {
			t.Hint(hint)
		}
	}
}

// hintOnce gives a hint about a row, unless an earlier row of the source has had one.
func (t *columnReader) hintOnce(format string, args ...any) {
	if t.Hint != nil && !t.gaveHint {
		t.gaveHint = true
		t.Hint(fmt.Sprintf(format, args...))
	}
}

// separatorHint returns a hint for the user if a file's first record seems to separate its columns with something other
// than separator, and "" otherwise. The record alone is no reason to switch to that separator, because a file with a
// single column looks the same.
func separatorHint(sourceName, record, separator string) string {
	found, expected := separatorsIn(record), ""
	for _, s := range columnSeparators {
		if s.text == separator {
			expected = s.name
		}
	}
	if expected == "" || strings.Contains(found, separator) {
		return ""
	}
	for _, s := range columnSeparators {
		if strings.Contains(found, s.text) {
			return fmt.Sprintf("%s seems to separate its columns with %s, not %s: to split at %[2]s, use --colsep %[4]s", sourceName, s.name, expected, s.flag)
		}
	}
	return ""
}

// separatorsIn returns the tabs, semicolons and commas of a record that are outside of quotes. In a record that also has
// tabs or semicolons, it leaves out the commas that look like part of a value, as in "1,5" and "Smith, Jo".
func separatorsIn(record string) string {
	var found, inValues []byte
	isDigit := func(i int) bool { return i >= 0 && i < len(record) && '0' <= record[i] && record[i] <= '9' }
	quoted := false
	for i := range len(record) {
		switch c := record[i]; {
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == ',' && (isDigit(i-1) && isDigit(i+1) || strings.HasPrefix(record[i:], ", ")):
			inValues = append(inValues, c)
		case c == ',' || c == ';' || c == '\t':
			found = append(found, c)
		}
	}
	if len(found) == 0 {
		return string(inValues)
	}
	return string(found)
}
