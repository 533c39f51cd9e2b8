package parallel

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"
)

// csvOptions returns the Options of --csv --header : for a table on standard input.
func csvOptions(table string) Options {
	return Options{Stdin: iotest.OneByteReader(strings.NewReader(table)), Tidy: true, Columns: Columns{
		Separator: ",", SeparatorIsDefault: true, Quotes: QuotesAcross, Trim: TrimLeft | TrimRight, Header: true, Empty: EmptyRows{InTables: true},
	}}
}

// expandTable returns a template's text for each row. It calls FindColumns if finds is set.
func expandTable(text string, sources []Source, o Options, finds bool) (lines []string, _ error) {
	rows, err := OpenRows(sources, o)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	language := func() *Language {
		l, _ := NewLanguage(Replacements{Names: rows.Names(), Strict: true}) // cannot fail without definitions
		return l
	}
	if finds {
		if err := rows.FindColumns(language(), []string{text}); err != nil {
			return nil, err
		}
	}
	template, _, err := language().ParseName(text)
	for err == nil {
		var row Row
		if row, err = WithoutEmpty(rows).Next(); err == nil {
			lines = append(lines, template.Line(row))
		}
	}
	if err == io.EOF {
		err = nil
	}
	return lines, err
}

func TestTablesAsSpreadsheetsSaveThem(t *testing.T) {
	want := []string{"1:0.5a,b", "2:2c\nd"}
	for name, table := range map[string]string{
		"clean":                "rate,name\n0.5,\"a,b\"\n2,\"c\nd\"\n",
		"semicolons":           "rate;name\n0.5;a,b\n2;\"c\nd\"\n;\n\n",
		"tabs":                 "rate\tname\n0.5\ta,b\n2\t\"c\nd\"\n",
		"quoted":               "\"rate\";\"name\"\n\"0.5\";\"a,b\"\n\"2\";\"c\nd\"\n",
		"sep line":             bomUTF8 + "sep=|\r\nrate|name\r\n0.5|a,b\r\n2|\"c\nd\"\r\n",
		"sep line for commas":  "\"sep=,\"\nRate,name\n0.5,\"a,b\"\n2,\"c\nd\"\n",
		"CR":                   "rate,name\r0.5,\"a,b\"\r2,\"c\nd\"\r",
		"capitals":             "RATE,Name\n0.5,\"a,b\"\n2,\"c\nd\"\n",
		"all at once":          "SEP=;\r\r RATE\u00a0; name\r0.5;a,b\r2;\"c\rd\"",
		"pasted CRLF files":    "rate\r,name\r\n0.5\r,\"a,b\"\r\n2\r,\"c\nd\"\r\n",
		"an exact name is met": "RATE,rate,name\nx,0.5,\"a,b\"\ny,2,\"c\nd\"\n",
	} {
		if got, err := expandTable("{#}:{rate}{name}", nil, csvOptions(table), true); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestADoubtfulTableIsAnError(t *testing.T) {
	for _, c := range []struct{ table, colsep, want string }{
		{"Sweep of May\n\nrate,n\n1,2\n", "", "line 3 of standard input looks like the header"},
		{"# by Jo\rRATE;n\r1;2\r", "", "line 2 of standard input looks like the header"},
		{"Rate,\nrate,n\n1,2\n", "", "line 2 of standard input looks like the header"},
		{"rate;n\trate\n1;2\t3\n", "", "choose one with --colsep"},
		{"Rate,RATE\n1,2\n", "", `could be the column "Rate" or "RATE"`},
		{"RATE\n0,5\n", "", "line 2 of standard input has 2 columns, but the header has 1"},
		{"rate;n\n1;2\n", ",", "use --colsep ';'"},
		{"sep=;\nrate;n\n1;2\n", ",", "omit --colsep"},
		{"speed;n\n1;2\n", "", "no input column has this name"},
	} {
		o := csvOptions(c.table)
		if c.colsep != "" {
			o.Separator, o.SeparatorIsDefault = c.colsep, false
		}
		if got, err := expandTable("{rate}", nil, o, true); len(got) > 0 || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%q: got %q, %v; want an error with %q", c.table, got, err, c.want)
		}
	}
}

func TestHintsAboutTables(t *testing.T) {
	for _, c := range []struct{ table, template, want, hint string }{
		{"rate;n\n1;2\n", "{rate}", "1", ""},
		{"rate;n\n0,5;2\n1,5;2\n", "{rate}", "0,5 1,5", "has the value 0,5"},
		{"rate\n0,5\n1,5\n", "{rate}", "0 1", "has 2 columns"},
		{"rate;n\n1;2\n", "{1}", "1;2", "--colsep ';'"},
		{"sep=,\nrate,n\n1,2\n", "{1}", "rate 1", "--skip-first-line"},
	} {
		var hints []string
		o := csvOptions(c.table)
		o.Hint = func(hint string) { hints = append(hints, hint) }
		got, err := expandTable(c.template, nil, o, true)
		if err != nil || strings.Join(got, " ") != c.want {
			t.Errorf("%q: got %q, %v", c.table, got, err)
		}
		if len(hints) != min(len(c.hint), 1) || !strings.Contains(strings.Join(hints, ""), c.hint) {
			t.Errorf("%q: the hints are %q, want %q", c.table, hints, c.hint)
		}
	}
}

// TestEachTableHasItsOwnSeparator also reads a file twice, because it is the shorter source of --link.
func TestEachTableHasItsOwnSeparator(t *testing.T) {
	file := filepath.Join(t.TempDir(), "seeds")
	if err := os.WriteFile(file, []byte("sep=;\rSEED;n\r7;8\r"), 0o600); err != nil {
		t.Fatal(err)
	}
	sources := []Source{Stdin, {File: file}}
	o := csvOptions("x\trate\na\t1\nb\t2\n")
	o.Link = true
	if got, err := expandTable("{rate}-{seed}", sources, o, true); err != nil || !reflect.DeepEqual(got, []string{"1-7", "2-7"}) {
		t.Errorf("got %q, %v", got, err)
	}
	if _, err := expandTable("{seed}", sources, csvOptions("Seed\n1\n"), true); !strings.Contains(fmt.Sprint(err), "could be a column of") {
		t.Errorf("with the name in both tables, the error is %v", err)
	}
}

// FuzzTables checks that FindColumns changes no result of a table that works without it, and that every way to save a
// value gives that value.
func FuzzTables(f *testing.F) {
	f.Add("x;y,rate\n1;2,3\n", "0,5")
	f.Add("sep=;\r\"RATE\";\"\n\"\r1", "a;\"b\"\t\nc")
	f.Fuzz(func(t *testing.T, table, value string) {
		got, err := expandTable("{rate}", nil, csvOptions(table), true)
		want, plainErr := expandTable("{rate}", nil, csvOptions(table), false)
		if plainErr == nil && (err != nil || !reflect.DeepEqual(got, want)) {
			t.Errorf("%q: got %q, %v; want %q", table, got, err, want)
		}
		if strings.Contains(value, "\r") || isSpellingOf("rate", value) || len(value) > 1000 {
			return
		}
		want = []string{strings.Trim(value, whiteSpace)}
		for _, header := range []string{"n,RATE\n", "n;rate\r", "n\trate\r\n", "sep=|\nn|rate\n"} {
			separator := header[strings.IndexByte(header, 'n')+1:][:1]
			table := header + "1" + separator + `"` + strings.ReplaceAll(value, `"`, `""`) + `"`
			if got, err := expandTable("{rate}", nil, csvOptions(table), true); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%q: got %q, %v", table, got, err)
			}
		}
	})
}
