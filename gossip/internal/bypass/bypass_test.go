package bypass

import (
	"bufio"
	"bytes"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"io"
	"math/big"
	"net"
	"testing"
	"time"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

func FuzzParseRequest(f *testing.F) {
	f.Add(request{token: Token{1, 2}, stream: 4, isFromWriter: true}.marshal())
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := parseRequest(b); err == nil && !bytes.Equal(r.marshal(), b) {
			t.Errorf("%x is read as %+v", b, r)
		}
	})
}

// A stream that only trickles, such as one of an idle metered node, never becomes busy.
func TestOldBytesDoNotMakeAStreamBusy(t *testing.T) {
	var m meter
	for second := range int64(3600) {
		if recent := m.add(1000, time.Unix(second, 0)); recent >= busyBytesEarly {
			t.Fatalf("after %d s, %d bytes count as recent", second, recent)
		}
	}
}

// memoryTCP is a TCP connection in memory.
type memoryTCP struct {
	net.Conn
	unimplemented
}

type unimplemented struct{ TCP }

func (memoryTCP) SetLinger(int) error { return nil }

// pipePair returns the two ends of a bypass.
func pipePair(t *testing.T) (writer, reader *Pipe) {
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der, err := x509.CreateCertificate(nil, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{
		Certificates:       []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}},
		InsecureSkipVerify: true, SessionTicketsDisabled: true,
	}
	near, far := net.Pipe()
	out, in := &Socket{TCP: memoryTCP{Conn: near}}, &Socket{TCP: memoryTCP{Conn: far}}
	client, server := tls.Client(out, config), tls.Server(in, config)
	go client.Handshake()
	if err := server.Handshake(); err != nil {
		t.Fatal(err)
	}
	client.Handshake() // waits for the first call
	writer, reader = NewPipe(client, out), NewPipe(server, in)
	in.reader = bufio.NewReader(far)
	return writer, reader
}

// The kernel closes the sockets of a killed process in the regular way, which must not pass for the end of the data.
func TestOnlyTheWriterCanEndTheData(t *testing.T) {
	for _, isKilled := range []bool{false, true} {
		writer, reader := pipePair(t)
		go func() {
			writer.write([]byte("data"))
			if isKilled {
				writer.socket.Close()
			} else {
				writer.finish()
			}
		}()
		var err error
		for err == nil {
			_, err = reader.read(make([]byte, 100))
		}
		if (err == io.EOF) == isKilled {
			t.Errorf("killed: %t; the data ends with %v", isKilled, err)
		}
	}
}
