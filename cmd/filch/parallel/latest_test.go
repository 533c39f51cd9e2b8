package parallel

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
)

// A screen is a terminal that knows what a Latest writes, and has no end at the bottom.
type screen struct {
	lines [][]rune
	x, y  int
}

var screenCode = regexp.MustCompile(`^\x1b\[(\d*)([ABKm])`)

func (s *screen) Write(p []byte) (int, error) {
	for rest := string(p); rest != ""; {
		for len(s.lines) <= s.y {
			s.lines = append(s.lines, nil)
		}
		if m := screenCode.FindStringSubmatch(rest); m != nil {
			n := 0
			fmt.Sscan(m[1], &n)
			switch m[2] {
			case "A":
				s.y -= n
			case "B":
				s.y += n
			case "K":
				s.lines[s.y] = s.lines[s.y][:s.x]
			}
			rest = rest[len(m[0]):]
			continue
		}
		r := []rune(rest)[0]
		rest = rest[len(string(r)):]
		switch r {
		case '\r':
			s.x = 0
		case '\n':
			s.y++
		default:
			s.lines[s.y] = append(s.lines[s.y][:s.x], r)
			s.x++
		}
	}
	return len(p), nil
}

func (s *screen) String() string {
	var b strings.Builder
	for _, line := range s.lines {
		b.WriteString(strings.TrimRight(string(line), " ") + "|")
	}
	return strings.TrimRight(b.String(), "|") + "|"
}

func TestEachCommandHasOneLineOfTheTerminal(t *testing.T) {
	s := new(screen)
	l := NewLatest(s, func() (int, int) { return 20, 4 })
	a, endA := l.Command("", "a\t")
	b, endB := l.Command("\x1b[1m", "b\t")
	check := func(want string) {
		t.Helper()
		if got := s.String(); got != want || s.x != 0 {
			t.Errorf("got  %s\nwant %s, and the cursor at the start of a line, not at %d", got, want, s.x)
		}
	}
	check("a|b|")
	io.WriteString(a, "one\ntwo\nthr")
	check("a       two|b|")
	io.WriteString(b, "0123456789abcdef\n")
	check("a       two|b       0123456789a>|")
	io.WriteString(b, "10%\r")
	io.WriteString(b, "20%\r")
	io.WriteString(b, "\n")
	check("a       two|b       20%|")
	io.WriteString(a, "ee\n\x1b[31mr\x1b[2Aed\x07\tx")
	check("a       three|b       20%|")
	if err := endA(); err != nil {
		t.Error(err)
	}
	check("a       red     x|b       20%|")
	io.WriteString(l.Beside(s), "a message\n")
	io.WriteString(b, "30%\n")
	check("a       red     x|b       20%|a message|b       30%|")
	for i := range 4 {
		l.Command("", fmt.Sprint(i))
	}
	io.WriteString(b, "40%\n") // its line has left a terminal of four
	check("a       red     x|b       20%|a message|b       30%|0|1|2|3|b       40%|")
	io.WriteString(b, strings.Repeat("x", 3*maxLatestLineSize))
	if err := endB(); err != nil {
		t.Error(err)
	}
	check("a       red     x|b       20%|a message|b       30%|0|1|2|3|b       xxxxxxxxxxx>|")
}
