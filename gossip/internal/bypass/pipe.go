package bypass

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
)

const (
	// batchSize is how many bytes one system call moves. TLS alone would make a call for each record of 16 KiB.
	batchSize = 256 << 10
	// maxRecordLen is the size of the largest record of TLS 1.3 on the wire, in bytes.
	maxRecordLen = 5 + 1<<14 + 256
)

// readerKeepAlive makes a reader notice within half a minute that its bypass is cut. It also keeps NAT open.
var readerKeepAlive = net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 2 * time.Second, Count: 8}

// TCP is a TCP connection, such as a *net.TCPConn.
type TCP interface {
	net.Conn
	syscall.Conn
	SetLinger(sec int) error
	SetKeepAliveConfig(net.KeepAliveConfig) error
}

// A Socket is the connection below TLS. It passes everything through until it belongs to a Pipe, and then joins reads
// and writes into few system calls.
type Socket struct {
	TCP
	isPipe bool
	reader *bufio.Reader // nil unless this end reads a stream's data

	mu    sync.Mutex
	batch []byte // the records that TLS has written during collect; nil at other times
}

var errTruncated = errors.New("the connection ended in the middle of the data")

// Read reads from the connection. For a Pipe it never returns io.EOF, because crypto/tls would take the end of a
// crashed peer's connection for the end of the data.
func (s *Socket) Read(b []byte) (n int, err error) {
	if s.reader != nil {
		n, err = s.reader.Read(b)
	} else {
		n, err = s.TCP.Read(b)
	}
	if err == io.EOF && s.isPipe {
		err = errTruncated
	}
	return n, err
}

// Write adds b to the current batch. A Pipe drops what TLS writes outside a batch, which is an alert about invalid data.
func (s *Socket) Write(b []byte) (int, error) {
	if !s.isPipe {
		return s.TCP.Write(b)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.batch != nil {
		s.batch = append(s.batch, b...)
	}
	return len(b), nil
}

var batchPool = sync.Pool{New: func() any { return new([batchSize + maxRecordLen]byte) }}

// collect returns the records that TLS writes during f. They are appended to buffer.
func (s *Socket) collect(buffer []byte, f func() error) ([]byte, error) {
	s.mu.Lock()
	s.batch = buffer
	s.mu.Unlock()
	err := f()
	s.mu.Lock()
	defer s.mu.Unlock()
	records := s.batch
	s.batch = nil
	return records, err
}

// A Pipe is the TLS connection of a bypass.
type Pipe struct {
	tls     *tls.Conn
	socket  *Socket
	conn    *Conn // nil until Conn.addPipe
	readErr error // the error that has ended the data; used only by read
}

// NewPipe returns the Pipe for a TLS connection over socket, whose handshake is complete. The Pipe owns the socket.
func NewPipe(conn *tls.Conn, socket *Socket) *Pipe {
	socket.isPipe = true
	socket.SetDeadline(time.Now().Add(setupTimeout))
	return &Pipe{tls: conn, socket: socket}
}

// prepareToRead sets the pipe up for receiving a stream's data.
func (p *Pipe) prepareToRead() {
	p.socket.SetDeadline(time.Time{})
	p.socket.SetKeepAliveConfig(readerKeepAlive)
	p.socket.reader = bufio.NewReaderSize(p.socket.TCP, batchSize)
}

// prepareToWrite sets the pipe up for sending a stream's data.
func (p *Pipe) prepareToWrite(isLongLink bool) {
	p.socket.SetKeepAliveConfig(net.KeepAliveConfig{})
	tuneSender(p.socket.TCP, isLongLink)
}

// receives reads one byte, and reports whether it is the expected message.
func (p *Pipe) receives(message byte) bool {
	var b [1]byte
	_, err := io.ReadFull(p.tls, b[:])
	return err == nil && b[0] == message
}

// read reads as many records as have arrived and fit into b. It closes the pipe at the end of the data.
func (p *Pipe) read(b []byte) (total int, _ error) {
	for p.readErr == nil {
		n, err := p.tls.Read(b[total:])
		total += n
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return total, os.ErrDeadlineExceeded
		}
		if err != nil {
			p.readErr = p.fail(err)
		} else if total == len(b) || p.socket.reader.Buffered() < maxRecordLen {
			return total, nil
		}
	}
	return total, p.readErr
}

// write sends b. It closes the pipe if that fails, because the reader cannot resume in the middle of a record.
func (p *Pipe) write(b []byte) (written int, _ error) {
	buffer := batchPool.Get().(*[batchSize + maxRecordLen]byte)
	defer batchPool.Put(buffer)
	for written < len(b) {
		chunk := b[written:min(len(b), written+batchSize)]
		records, err := p.socket.collect(buffer[:0], func() error {
			_, err := p.tls.Write(chunk)
			return err
		})
		if err == nil {
			_, err = p.socket.TCP.Write(records)
		}
		if err != nil {
			return written, p.fail(err)
		}
		written += len(chunk)
	}
	return written, nil
}

// fail closes the pipe, and returns err in the form that the users of a stream expect.
func (p *Pipe) fail(err error) error {
	p.abort()
	switch {
	case err == io.EOF:
		return err
	case errors.Is(err, os.ErrDeadlineExceeded):
		return os.ErrDeadlineExceeded
	case errors.Is(err, syscall.ETIMEDOUT):
		p.conn.pauseDials()
	}
	return fmt.Errorf("%w: %v", network.ErrReset, err)
}

// finish ends the data and closes the pipe. It waits for as long as the reader takes no data.
func (p *Pipe) finish() {
	records, err := p.socket.collect([]byte{}, p.tls.CloseWrite)
	p.socket.SetWriteDeadline(time.Time{}) // crypto/tls has set one
	if err == nil {
		_, err = p.socket.TCP.Write(records)
	}
	if err != nil {
		p.abort()
		return
	}
	p.close(-1)
}

// abort closes the pipe, and discards the data that has not been sent. It does not block.
func (p *Pipe) abort() { p.close(0) }

func (p *Pipe) close(linger int) {
	p.socket.SetLinger(linger)
	p.socket.Close()
	if p.conn != nil {
		p.conn.removePipe(p)
	}
}
