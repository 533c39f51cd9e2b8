package parallel

import (
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestJoblogLine(t *testing.T) {
	e := Entry{Seq: 2, Host: ":", Start: time.Unix(1795358193, 809_900_000), Took: 106 * time.Millisecond,
		Received: 4, Exit: 3, Command: "echo 'a\nb'\tc; exit 3"}
	line := "2\t:\t1795358193.809\t     0.106\t0\t4\t3\t0\techo 'a\x00b'\tc; exit 3\n"
	if got := string(e.AppendTo(nil)); got != line {
		t.Errorf("got %q", got)
	}
	e.Start = e.Start.Truncate(time.Millisecond)
	got, err := ParseEntry(strings.TrimSuffix(line, "\n"))
	if err != nil || !got.Start.Equal(e.Start) {
		t.Errorf("got %v, %v", got, err)
	}
	if got.Start = e.Start; got != e {
		t.Errorf("got %+v, want %+v", got, e)
	}
}

func TestJoblogGarbage(t *testing.T) {
	good := "1\t:\t1.000\t1.000\t0\t0\t0\t0\tx"
	for _, bad := range []string{"", "\t\t\t\t\t\t\t\t", strings.Replace(good, "1", "0", 1), strings.Replace(good, "1", "-1", 1),
		strings.Replace(good, "1.000", "NaN", 1), strings.Replace(good, "1.000", "1e300", 1), strings.Replace(good, "\t0\t0", "\tx\t0", 1), "1\t:\t1"} {
		if e, err := ParseEntry(bad); err == nil {
			t.Errorf("%q is %+v", bad, e)
		}
	}
	var seqs []uint64
	read := func(text string) (JoblogEnd, error) {
		seqs = nil
		return ReadJoblog(strings.NewReader(text), func(e Entry, _ int64) { seqs = append(seqs, e.Seq) })
	}
	torn := JoblogHeader + good + "\n" + "2\t:\t1.0"
	if end, err := read(torn); end.Whole != int64(len(JoblogHeader+good)+1) || end.Open || err != nil || len(seqs) != 1 {
		t.Errorf("torn: %+v, %v, %v", end, err, seqs)
	}
	if _, err := read(JoblogHeader + "garbage\n" + good + "\n"); err == nil || !strings.Contains(err.Error(), "line 2") {
		t.Errorf("garbage: %v", err)
	}
	if end, err := read(""); end.Whole != 0 || err != nil {
		t.Errorf("empty: %+v, %v", end, err)
	}
}

// TestJoblogAsEditorsSaveIt: byte-order mark, CRLF, a missing last newline and blank lines make no difference, and the log goes on at its end.
func TestJoblogAsEditorsSaveIt(t *testing.T) {
	clean := JoblogHeader + "1\t:\t1.000\t1.000\t0\t0\t0\t0\ta\tb\r x\n2\t:\t1.000\t1.000\t0\t0\t3\t0\tc\n"
	crlf := strings.ReplaceAll(clean, "\n", "\r\n")
	for name, text := range map[string]string{
		"clean": clean, "CRLF": crlf, "byte-order mark": bomUTF8 + crlf, "no last newline": strings.TrimSuffix(clean, "\n"), "CRLF, no last newline": strings.TrimSuffix(crlf, "\r\n"),
		"blank lines": clean + "\n  \n", "a blank behind the header": strings.Replace(clean, "\n", " \n", 1), "no header": bomUTF8 + strings.TrimPrefix(crlf, JoblogHeader[:len(JoblogHeader)-1]+"\r\n"),
		"both line ends": crlf[:len(crlf)-2] + "\n",
	} {
		var got []string
		var places []int64
		end, err := ReadJoblog(strings.NewReader(text), func(e Entry, at int64) { got, places = append(got, e.Command), append(places, at) })
		if err != nil || !reflect.DeepEqual(got, []string{"a\tb\r x", "c"}) || end.Whole != int64(len(text)) || end.Open != !strings.HasSuffix(text, "\n") || CheckJoblog(strings.NewReader(text)) != nil {
			t.Errorf("%s: got %q, %+v, %v", name, got, end, err)
			continue
		}
		for i, at := range places {
			line, _, _ := strings.Cut(text[at:], "\n")
			if e, err := end.Entry(line + "\n"); err != nil || e.Command != got[i] {
				t.Errorf("%s: again at %d: %+v, %v", name, at, e, err)
			}
		}
	}
}

func FuzzJoblog(f *testing.F) {
	f.Add(JoblogHeader + "1\t:\t1.000\t1.000\t0\t0\t0\t0\tx\n2\t:\t")
	f.Add("\x00\n\t")
	f.Fuzz(func(t *testing.T, text string) {
		end, err := ReadJoblog(strings.NewReader(text), func(e Entry, _ int64) {
			again, err := ParseEntry(strings.TrimSuffix(string(e.AppendTo(nil)), "\n"))
			if err != nil || again.Seq != e.Seq || again.Command != e.Command || again.Exit != e.Exit {
				t.Errorf("%+v came back as %+v, %v", e, again, err)
			}
		})
		if err == nil && text[:end.Whole] != "" && text[end.Whole-1] == '\n' == end.Open {
			t.Errorf("%q: %+v", text, end)
		}
	})
}

func TestFinished(t *testing.T) {
	var f Finished
	if f.Has(1, "a") {
		t.Error("the empty log has something")
	}
	f.Add(Entry{Seq: 1, Command: "a"})
	f.Add(Entry{Seq: 3, Command: "c\nd"})
	f.Add(Entry{Seq: 1 << 63, Command: "z"})
	f.Add(Entry{Seq: 4, Command: "old"})
	f.Add(Entry{Seq: 4, Command: "new"})
	for _, c := range []struct {
		seq     uint64
		command string
		want    bool
	}{
		{1, "a", true}, {1, "b", false}, {2, "a", false}, {3, "c\nd", true}, {3, "c\x00d", true}, {3, "cd", false},
		{4, "new", true}, {4, "old", false}, {1 << 63, "z", true}, {0, "", false}, {2, "", false},
	} {
		if got := f.Has(c.seq, c.command); got != c.want {
			t.Errorf("%d %q: %v", c.seq, c.command, got)
		}
	}
}
