package depot

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"syscall"

	"github.com/filchsched/filch/internal/blob/pieces"
)

// A worker's request is one packet with a kind, a number and a size. It comes with a socket for the answer, so threads and
// forked processes need not take turns. The answer is one byte with the descriptor of a file.
const (
	openArgument  = 'a'
	openResult    = 'r'
	depositResult = 'd' // the worker writes to the file, and then sends a byte; without room, it gets no answer

	workerRequestSize = 17
	// maxWorkerRequests limits the requests of one worker that are served at a time.
	maxWorkerRequests = 32
)

// Attach serves a worker until ctx ends. It sends the depot's ID and a socket for requests on the worker's channel, before
// which nothing may have been written to it. fail is called if the worker cannot go on. The caller must call wait after
// ctx has ended.
func (d *Depot) Attach(ctx context.Context, workerChannel *os.File, fail func(error)) (wait func(), err error) {
	ends, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_SEQPACKET|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	workerEnd := os.NewFile(uintptr(ends[0]), "depot")
	defer workerEnd.Close()
	requests, err := socketOf(ends[1])
	if err != nil {
		return nil, err
	}
	if err := sendFile(workerChannel, d.id[:], workerEnd); err != nil {
		requests.Close()
		return nil, err
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		defer requests.Close()
		select {
		case <-d.ctx.Done(): // the program no longer knows which results this node has
			fail(context.Cause(d.ctx))
		case <-ctx.Done():
		}
	})
	serving.Go(func() { d.serveWorker(ctx, requests, fail) })
	return serving.Wait, nil
}

// serveWorker answers requests until their socket is closed.
func (d *Depot) serveWorker(ctx context.Context, requests *net.UnixConn, fail func(error)) {
	var answering sync.WaitGroup
	defer answering.Wait()
	slots := make(chan struct{}, maxWorkerRequests)
	for {
		packet, reply, err := receiveRequest(requests)
		if err != nil {
			requests.Close()
			return
		}
		slots <- struct{}{}
		answering.Go(func() {
			defer func() { <-slots }()
			defer reply.Close()
			defer context.AfterFunc(ctx, func() { reply.Close() })()
			if err := d.answer(ctx, packet, reply); err != nil {
				fail(err)
			}
		})
	}
}

func (d *Depot) answer(ctx context.Context, packet []byte, reply *net.UnixConn) (err error) {
	number, size := binary.LittleEndian.Uint64(packet[1:]), int64(binary.LittleEndian.Uint64(packet[9:]))
	var f *file
	switch packet[0] {
	case openArgument:
		f, err = d.argument(ctx, number)
	case openResult:
		f, err = d.result(number)
	case depositResult:
		d.store(number, size, func(writer, reader *os.File) (*pieces.Value, error) {
			return pieces.NewValue(reader, size), receiveDeposit(reply, writer, size)
		})
		return nil
	default:
		err = errBadRequest
	}
	if err != nil {
		return err
	}
	if err := sendFile(reply, []byte{0}, f.reader); !errors.Is(err, syscall.EPIPE) { // otherwise the worker has given up
		return err
	}
	return nil
}

// receiveDeposit lets a worker write a result to a file.
func receiveDeposit(worker *net.UnixConn, to *os.File, size int64) error {
	if err := sendFile(worker, []byte{0}, to); err != nil {
		return err
	}
	if _, err := io.ReadFull(worker, make([]byte, 1)); err != nil {
		return err
	}
	info, err := to.Stat()
	if err == nil && info.Size() != size {
		return fmt.Errorf("a worker has written %d bytes of a result instead of %d", info.Size(), size)
	}
	return err
}

var errBadRequest = errors.New("a Python worker has sent an invalid request")

func receiveRequest(requests *net.UnixConn) (packet []byte, reply *net.UnixConn, err error) {
	packet, control := make([]byte, workerRequestSize), make([]byte, syscall.CmsgSpace(4))
	n, controlSize, _, _, err := requests.ReadMsgUnix(packet, control)
	if err != nil {
		return nil, nil, err
	}
	var descriptors []int
	if messages, _ := syscall.ParseSocketControlMessage(control[:controlSize]); len(messages) > 0 {
		descriptors, _ = syscall.ParseUnixRights(&messages[0])
	}
	if n != len(packet) || len(descriptors) != 1 {
		for _, descriptor := range descriptors {
			syscall.Close(descriptor)
		}
		return nil, nil, errBadRequest
	}
	reply, err = socketOf(descriptors[0])
	return packet, reply, err
}

// socketOf takes over the descriptor of a Unix socket.
func socketOf(descriptor int) (*net.UnixConn, error) {
	f := os.NewFile(uintptr(descriptor), "depot")
	defer f.Close()
	conn, err := net.FileConn(f)
	if err != nil {
		return nil, err
	}
	socket, ok := conn.(*net.UnixConn)
	if !ok {
		conn.Close()
		return nil, errBadRequest
	}
	return socket, nil
}

// sendFile sends a few bytes and a file's descriptor on an idle socket.
func sendFile(socket syscall.Conn, data []byte, f *os.File) error {
	return withDescriptor(socket, func(to int) error {
		return withDescriptor(f, func(sent int) error {
			return syscall.Sendmsg(to, data, syscall.UnixRights(sent), nil, syscall.MSG_DONTWAIT|syscall.MSG_NOSIGNAL)
		})
	})
}

// withDescriptor calls use with a descriptor that stays valid meanwhile.
func withDescriptor(of syscall.Conn, use func(int) error) error {
	raw, err := of.SyscallConn()
	if err != nil {
		return err
	}
	if closed := raw.Control(func(descriptor uintptr) { err = use(int(descriptor)) }); closed != nil {
		return closed
	}
	return err
}
