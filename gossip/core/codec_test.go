package core

import (
	"bytes"
	"encoding/hex"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"
)

func goldenRecord() Record {
	return Record{
		ID: "\x00\x24\x08\x01node", Incarnation: 300, Sequence: 2, Name: "thrush",
		Addrs:  []string{"/ip4/10.0.0.7/udp/4000/quic-v1", "/ip4/10.0.0.7/tcp/4000"},
		Labels: map[string]string{"zone": "z1", "rack": "r1", "gpu": ""},
		Host:   HostID{Machine: [16]byte{1, 2}, Boot: [16]byte{3, 4}},
		Arch:   "arm64", OS: "linux", Cores: 4, Memory: 8 << 30, Kinds: []string{"func", "proc"},
		Functions: 0xfeedface, Version: "v0.4.0", Certificate: []byte{9, 8, 7}, Coordinate: []byte{1}, Speed: 1250,
		Stealing: VersionRange{2, 5},
	}
}

func goldenTag() Tag {
	t := Tag{Incarnation: 300, Sequence: 2, Hash: Hash{0xab, 1}}
	for i := range t.Signature {
		t.Signature[i] = byte(i)
	}
	return t
}

func goldenNews() datagram {
	return datagram{digest: 0x0102030405060708, loadEntries: []Entry{
		{member: 0xa1a2a3a4a5a6a7a8, incarnation: 300, sequence: 70000, standing: Starved, freeCores: 3},
		{member: 0xb1b2b3b4b5b6b7b8, incarnation: 1, sequence: 5, standing: Surplus, queuedWork: 5 * time.Hour, age: 1230 * time.Millisecond},
	}}
}

// TestGoldenCodecs: these bytes are on the wire between versions. A change of
// them needs another version byte.
func TestGoldenCodecs(t *testing.T) {
	r := goldenRecord()
	record, err := r.Encode()
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		name string
		got  []byte
		want string
	}{
		{"record", record, goldenRecordHex},
		{"tag", goldenTag().Encode(), goldenTagHex},
		{"signed", goldenTag().Signed("me"), goldenSignedHex},
		{"news", goldenNews().encode(), goldenNewsHex},
	} {
		if got := hex.EncodeToString(test.got); got != strings.ReplaceAll(test.want, "\n", "") {
			t.Errorf("golden: %s is\n%s, want\n%s", test.name, got, test.want)
		}
	}
}

const (
	goldenRecordHex = `
0108002408016e6f646502ac02010206746872757368361e2f6970342f31302e302e302e372f7564702f343030302f717569632d7631162f6970342f
31302e302e302e372f7463702f34303030150367707500047261636b027231047a6f6e65027a31100102000000000000000000000000000010030400
000000000000000000000000000561726d3634056c696e757801040580808080200a0466756e630470726f6305cef5b7f70f0676302e342e30030908
07010102e209028504`
	goldenTagHex = `
01ac0202ab010000000000000000000000000000000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f2021222324252627
28292a2b2c2d2e2f303132333435363738393a3b3c3d3e3f`
	goldenSignedHex = `
66696c636820746167203100026d65000000000000012c0000000000000002ab010000000000000000000000000000`
	goldenNewsHex = `
01020102030405060708a1a2a3a4a5a6a7a8012c0001117002000300000000b1b2b3b4b5b6b7b8000100000005010000744a007b`
)

func TestCodecsReadWhatTheyWrite(t *testing.T) {
	r := goldenRecord()
	b, _ := r.Encode()
	if back, err := DecodeRecord(b); err != nil || !reflect.DeepEqual(back, r) {
		t.Errorf("record: %+v, %v", back, err)
	}
	if back, err := DecodeTag(goldenTag().Encode()); err != nil || back != goldenTag() {
		t.Errorf("tag: %+v, %v", back, err)
	}
	back, err := decodeNews(goldenNews().encode())
	want := goldenNews()
	want.loadEntries[1].queuedWork = back.loadEntries[1].queuedWork // rounded
	if err != nil || !reflect.DeepEqual(back, want) {
		t.Errorf("news: %+v, %v", back, err)
	}
	if q := back.loadEntries[1].queuedWork; q > 5*time.Hour || q < 5*time.Hour*999/1000 {
		t.Errorf("news: five hours came back as %v", q)
	}
}

func TestRecordsOfLaterVersionsAreRead(t *testing.T) {
	r := goldenRecord()
	r.Has, r.NotLending = []string{"gpu=0-1", "licence=3"}, "on battery"
	r.CPUFeatures, r.MountStatus = "0123456789ab", MountsWork
	r.Features, r.CPUQuota, r.Contact = []string{"carry"}, 200, "hub"
	b, _ := r.Encode()
	later := appendField(appendField(bytes.Clone(b), "new"), "")
	if back, err := DecodeRecord(later); err != nil || !reflect.DeepEqual(back, r) {
		t.Errorf("extra: two more fields: %+v, %v", back, err)
	}
	for range maxExtraFields {
		later = appendField(later, "")
	}
	var over *LimitError
	if _, err := DecodeRecord(later); !errors.As(err, &over) {
		t.Errorf("extra: %d more fields: %v, want a LimitError", maxExtraFields+2, err)
	}
}

// TestWhatALaterVersionAppendsIsSkipped: in news, and in tags, where it is signed like the rest.
func TestWhatALaterVersionAppendsIsSkipped(t *testing.T) {
	news := goldenNews().encode()
	want, _ := decodeNews(news)
	if got, err := decodeNews(append(news, "\x00\x00\x00\x00\x00later"...)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("news: %+v, %v, want %+v", got, err, want)
	}
	tag, err := DecodeTag(append(goldenTag().Encode(), "later"...))
	read := tag
	read.Appended = ""
	if err != nil || read != goldenTag() || !bytes.Equal(tag.Encode(), append(goldenTag().Encode(), "later"...)) {
		t.Errorf("tag: %+v, %v", tag, err)
	}
	if got, want := string(tag.Signed("me")), string(goldenTag().Signed("me"))+"later"; got != want {
		t.Errorf("tag: the signature covers %q, want %q", got, want)
	}
}

// TestRecordsOfEarlierVersionsAreRead: they end before the speed, or before the versions of stealing.
func TestRecordsOfEarlierVersionsAreRead(t *testing.T) {
	r := goldenRecord()
	r.Speed, r.Stealing = 0, VersionRange{}
	b, _ := r.Encode()
	for _, less := range []int{len(noneAppended), len(noneAppended) / 2} {
		if back, err := DecodeRecord(b[:len(b)-less]); err != nil || !reflect.DeepEqual(back, r) {
			t.Errorf("without the last %d bytes: %+v, %v", less, back, err)
		}
	}
}

// TestDecodersRefuse lists what must be refused, each with its reason.
func TestDecodersRefuse(t *testing.T) {
	r := goldenRecord()
	record, _ := r.Encode()
	tag, news := goldenTag().Encode(), goldenNews().encode()
	change := func(b []byte, at int, to byte) []byte { b = bytes.Clone(b); b[at] = to; return b }
	long := goldenRecord()
	long.Name = strings.Repeat("x", MaxNameLen)
	full, _ := long.Encode()
	tooLong := bytes.Replace(full, append([]byte{0x80, 1}, long.Name...), append([]byte{0x81, 1}, long.Name+"x"...), 1)
	if bytes.Equal(full, tooLong) {
		t.Fatal("the name was not found")
	}
	both := goldenNews()
	both.loadEntries[0].standing = surplusOrStarved
	for _, test := range []struct {
		name   string
		decode func([]byte) error
		in     []byte
	}{
		{"record: nothing", record0, nil},
		{"record: another version", record0, change(record, 0, 2)},
		{"record: half a trailing field", record0, append(bytes.Clone(record), 5, 1)},
		{"record: a length beyond the frame", record0, append(bytes.Clone(record), 0xff, 0xff, 0xff, 0xff, 0x7f)},
		{"record: a name beyond its limit", record0, tooLong},
		{"record: too large", record0, append(bytes.Clone(record), appendField(nil, make([]byte, MaxRecordLen))...)},
		{"record: labels twice", record0, bytes.Replace(record, []byte("zone"), []byte("gpu0"), 1)},
		{"record: a number written too long", record0, bytes.Replace(record, []byte{2, 0xac, 0x02}, []byte{3, 0xac, 0x82, 0x00}, 1)},
		{"tag: nothing", tag0, nil},
		{"tag: another version", tag0, change(tag, 0, 0)},
		{"tag: cut off", tag0, tag[:len(tag)-1]},
		{"tag: more appended than there is room for", tag0, append(bytes.Clone(tag), make([]byte, maxTagExtensionLen+1)...)},
		{"tag: a number written too long", tag0, append([]byte{1, 0xac, 0x82, 0x00}, tag[3:]...)},
		{"news: nothing", news0, nil},
		{"news: another version", news0, change(news, 0, 2)},
		{"news: no entry", news0, change(news[:newsHeaderLen], 1, 0)},
		{"news: more entries than bytes", news0, change(news, 1, 3)},
		{"news: half an entry", news0, news[:len(news)-entryLen/2]},
		{"news: too large", news0, change(append(bytes.Clone(news), make([]byte, 23*entryLen)...), 1, 25)},
		{"news: surplus and starved", news0, both.encode()},
	} {
		if err := test.decode(test.in); err == nil {
			t.Errorf("decoder: %s was read", test.name)
		}
	}
	// A record may end before each field that the first release did not have.
	golden := goldenRecord()
	released := len(record) - len(appendUintField(nil, uint64(golden.Stealing.Oldest)<<8|uint64(golden.Stealing.Newest)))
	first := released - len(appendUintField(nil, uint64(golden.Speed)))
	for cut := range len(record) {
		if whole := cut == released || cut == first; (record0(record[:cut]) == nil) != whole {
			t.Errorf("decoder: a record cut off at %d of %d: read or not, want read: %t", cut, len(record), whole)
		}
	}
}

func record0(b []byte) error { _, err := DecodeRecord(b); return err }
func tag0(b []byte) error    { _, err := DecodeTag(b); return err }
func news0(b []byte) error   { _, err := decodeNews(b); return err }

func TestRecordsBeyondALimitAreNotAnnounced(t *testing.T) {
	for name, spoil := range map[string]func(*Record){
		"no id":       func(r *Record) { r.ID = "" },
		"addresses":   func(r *Record) { r.Addrs = make([]string, MaxAddrs+1) },
		"a label":     func(r *Record) { r.Labels = map[string]string{"a": strings.Repeat("x", MaxLabelValueLen+1)} },
		"kinds":       func(r *Record) { r.Kinds = make([]string, MaxKinds+1) },
		"cores":       func(r *Record) { r.Cores = -1 },
		"certificate": func(r *Record) { r.Certificate = make([]byte, MaxCertificateLen+1) },
		"all together": func(r *Record) {
			r.Addrs = strings.Split(strings.Repeat(strings.Repeat("x", MaxAddrLen)+",", MaxAddrs-1), ",")[:MaxAddrs]
			r.Name = strings.Repeat("x", MaxNameLen)
		},
		"a long number": func(r *Record) { r.Memory = -1 },
	} {
		r := goldenRecord()
		spoil(&r)
		if _, err := r.Encode(); err == nil {
			t.Errorf("limits: %s: encoded", name)
		}
	}
}

// noneAppended is how unknown speed and versions are written; records of earlier versions end before one of them.
var noneAppended = appendUintField(appendUintField(nil, 0), 0)

func FuzzDecodeRecord(f *testing.F) {
	r := goldenRecord()
	b, _ := r.Encode()
	f.Add(b)
	f.Add(appendField(b, "later"))
	r.Speed, r.Stealing = 0, VersionRange{}
	b, _ = r.Encode()
	f.Add(b[:len(b)-len(noneAppended)])
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := DecodeRecord(b)
		if err != nil {
			return
		}
		again, err := r.Encode()
		if err != nil && len(b) > MaxRecordLen-len(noneAppended) {
			return // of an earlier version, and so long that a speed has no room
		}
		if err != nil {
			t.Fatalf("read, but not written: %v", err)
		}
		appended, longer := bytes.CutPrefix(again, b)
		earlier := longer && bytes.HasSuffix(noneAppended, appended)
		if !earlier && !bytes.HasPrefix(b, again) { // what follows are fields of a later version
			t.Fatalf("two encodings of one record: %x, %x", b, again)
		}
	})
}

func FuzzDecodeTag(f *testing.F) {
	f.Add(goldenTag().Encode())
	f.Add(append(goldenTag().Encode(), "later"...))
	f.Fuzz(func(t *testing.T, b []byte) {
		if tag, err := DecodeTag(b); err == nil && !bytes.Equal(tag.Encode(), b) {
			t.Fatalf("two encodings of one tag: %x", b)
		}
	})
}

func FuzzDecodeNews(f *testing.F) {
	f.Add(goldenNews().encode())
	f.Add(append(goldenNews().encode(), "later"...))
	f.Add(datagram{loadEntries: make([]Entry, 1), gauges: gaugeSection{2, []gaugeEntry{{member: 1, data: []byte("gauge")}}}}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		d, err := decodeNews(b)
		if err != nil {
			return
		}
		if len(d.loadEntries) > MaxEntries {
			t.Fatalf("%d entries", len(d.loadEntries))
		}
		if again, err := decodeNews(d.encode()); err != nil || !reflect.DeepEqual(again, d) {
			t.Fatalf("%+v, written and read, is %+v, %v", d, again, err)
		}
	})
}
