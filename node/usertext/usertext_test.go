package usertext

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/filchsched/filch/gossip/identity"
	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// utf16Text is a text as PowerShell's ">" writes it.
func utf16Text(s string, order binary.AppendByteOrder, mark bool) string {
	if mark {
		s = "\ufeff" + s
	}
	var b []byte
	for _, u := range utf16.Encode([]rune(s)) {
		b = order.AppendUint16(b, u)
	}
	return string(b)
}

// saved are the ways in which one text comes to be in a file.
func saved(s string) map[string]string {
	windows := strings.ReplaceAll(s, "\n", "\r\n")
	return map[string]string{
		"as it is": s, "CRLF": windows, "CR": strings.ReplaceAll(s, "\n", "\r"), "byte-order mark": "\ufeff" + s,
		"Notepad": "\ufeff" + windows, "PowerShell": utf16Text(windows, binary.LittleEndian, true),
		"UTF-16 without a mark": utf16Text(s, binary.LittleEndian, false),
		"UTF-16BE":              utf16Text(s, binary.BigEndian, true), "UTF-16BE without a mark": utf16Text(s, binary.BigEndian, false),
	}
}

// TestTextOfEverySystem reads the same, whatever saved it.
func TestTextOfEverySystem(t *testing.T) {
	for _, s := range []string{"", "a", "name = \"Büro 😀\"\n# two\n\nlisten = [\":1\"]\n"} {
		for how, b := range saved(s) {
			if got := string(Decode([]byte(b))); got != s {
				t.Errorf("%s: %q, want %q", how, got, s)
			}
		}
	}
	if _, err := ReadFrom(strings.NewReader("12345"), "x", 4); err == nil || !strings.Contains(err.Error(), "x: the file is too large (the limit is 4 bytes)") {
		t.Errorf("too long: %v", err)
	}
}

// TestJoinStringsAsPeopleSaveThem: what was pasted around a join string does not matter.
func TestJoinStringsAsPeopleSaveThem(t *testing.T) {
	at := []ma.Multiaddr{ma.StringCast("/ip4/10.0.0.1/udp/7447/quic-v1"), ma.StringCast("/ip4/10.0.0.1/tcp/7447")}
	one := identity.Invitation{Secret: identity.NewSecret(), Peers: []peer.AddrInfo{{ID: identity.New().ID(), Addrs: at}}}.Encode()
	two := identity.Invitation{Secret: identity.NewSecret()}.Encode()
	for _, c := range []struct {
		name, text string
		want       []string
	}{
		{"alone", one, []string{one}},
		{"blanks around it", "  " + one + " \t \n\n", []string{one}},
		{"several with comments", "# office\n" + one + "\n\n  # lab\n" + two + "\n", []string{one, two}},
		{"double quotes", `"` + one + `"`, []string{one}},
		{"single quotes", `'` + one + `'`, []string{one}},
		{"a word processor's quotes", "“" + one + "”", []string{one}},
		{"a command line", "$ filch up --join " + one + " --listen :7447", []string{one}},
		{"a command line with =", "filch up --join='" + one + "' --join=" + two, []string{one, two}},
		{"a variable", "export FILCH_JOIN=\"" + one + "\"", []string{one}},
		{"a setting", `join = "` + one + `"`, []string{one}},
		{"what filch up prints", "node     one 12D3KooWCLLSNixo5M8gsCzrK7zFJHf5TdEmA9YxF7QAv35QZ9T7\ncluster  sgldwypiehl6t2lj\nlisten   127.0.0.1:43178\nsocket   /srv/tour/one/control.sock\njoin     " + one + "\n", []string{one}},
		{"a comment behind it", one + " # office", []string{one}},
		{"broken by a mail", one[:70] + "\n" + one[70:140] + "\n" + one[140:] + "\n" + two, []string{one, two}},
		{"broken within quotes", `"` + one[:70] + "\n" + one[70:] + `"`, []string{one}},
		{"blanks within", one[:70] + " " + one[70:], []string{one[:70] + " " + one[70:]}},
		{"characters without a width", one[:70] + "\u200b" + one[70:], []string{one}},
		{"capitals", strings.ToUpper(one), []string{strings.ToUpper(one)}},
		{"nothing", "\n# nothing\n", nil},
		{"something else", "hello world\n", []string{"hello world"}},
		{"a secret", "filchsecret1abcdef", []string{"filchsecret1abcdef"}},
		{"cut short", one[:70], []string{one[:70]}},
	} {
		for how, text := range saved(c.text) {
			if got := JoinStrings(text); !slices.Equal(got, c.want) {
				t.Errorf("%s, %s:\n%q, want\n%q", c.name, how, got, c.want)
			}
		}
	}
}

func FuzzJoinStrings(f *testing.F) {
	f.Add("filch up --join filch1abcdefghijk\n")
	f.Add("\xff\xfef\x00")
	f.Fuzz(func(t *testing.T, text string) {
		for _, s := range JoinStrings(text) {
			if strings.TrimSpace(s) == "" {
				t.Errorf("an empty join string of %q", text)
			}
		}
	})
}
