package proc

import (
	"os"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A board is memory shared between filch and its supervisor. It has one slot per command, which records the progress of
// the command's start. filch needs that information only to stop a command, which is rare, whereas a message for every
// start would wake a thread each time.
//
// Either the supervisor moves a slot from slotAsked to slotForking and then to the PID, or filch moves it from
// slotAsked to slotRefused, in which case the command does not start. Both transitions out of slotAsked use
// compare-and-swap, so exactly one of them happens.
type board struct {
	memory  []byte
	leashes []atomic.Int64 // the mark of each slot
	told    *atomic.Int64  // when the supervisor last got a termination signal, in Clock nanoseconds
	slots   []atomic.Int32

	mu   sync.Mutex // guards the rest; filch's side only
	free []int      // slots that have been released
	used int        // slots below this have been taken at least once
}

const (
	slotAsked   = 0
	slotRefused = -1
	slotForking = -2

	// firstSlot is the slot of a forkedSupervisor's command. It is never reused in that case: a command that cannot
	// start reports the failure to filch itself, possibly before the supervisor has written the PID into the slot.
	firstSlot = 0

	// boardSlots allows one slot for every command that may run, and one for every thread that is between two commands.
	boardSlots = 2 * maxRunning
	toldFrom   = boardSlots * int(unsafe.Sizeof(atomic.Int64{})) // after the leashes
	slotsFrom  = toldFrom + int(unsafe.Sizeof(atomic.Int64{}))
	boardSize  = slotsFrom + boardSlots*int(unsafe.Sizeof(atomic.Int32{}))
)

// newBoard creates a board, and the file through which a supervisor maps it.
func newBoard() (*board, *os.File, error) {
	fd, err := unix.MemfdCreate(supervisorName, unix.MFD_CLOEXEC)
	if err != nil {
		return nil, nil, err
	}
	f := os.NewFile(uintptr(fd), "board")
	if err = f.Truncate(int64(boardSize)); err == nil {
		var b *board
		if b, err = openBoard(fd); err == nil {
			return b, f, nil
		}
	}
	f.Close()
	return nil, nil, err
}

// openBoard maps the board in fd and marks fd close-on-exec, so that commands do not inherit it.
func openBoard(fd int) (*board, error) {
	unix.CloseOnExec(fd)
	m, err := unix.Mmap(fd, 0, boardSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, err
	}
	return &board{
		memory:  m,
		leashes: unsafe.Slice((*atomic.Int64)(unsafe.Pointer(&m[0])), boardSlots),
		told:    (*atomic.Int64)(unsafe.Pointer(&m[toldFrom])),
		slots:   unsafe.Slice((*atomic.Int32)(unsafe.Pointer(&m[slotsFrom])), boardSlots),
	}, nil
}

// take reserves a slot for a command.
func (b *board) take() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	slot := b.used
	if n := len(b.free); n > 0 {
		slot, b.free = b.free[n-1], b.free[:n-1]
	} else {
		b.used++ // maxRunning limits the commands, so a slot is always available
	}
	b.slots[slot].Store(slotAsked)
	b.leashes[slot].Store(0)
	return slot
}

// giveBack releases a slot returned by take.
func (b *board) giveBack(slot int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.free = append(b.free, slot)
}

// refuse prevents a command from starting, and reports whether it was in time.
func (b *board) refuse(slot int) bool {
	return b.slots[slot].CompareAndSwap(slotAsked, slotRefused)
}

// beginFork claims a slot for forking and reports whether the command is still wanted. The supervisor calls it.
func (b *board) beginFork(slot int) bool {
	return slot < len(b.slots) && b.slots[slot].CompareAndSwap(slotAsked, slotForking)
}

// leash returns the leash mark of the command in a slot.
func (b *board) leash(slot int) mark { return mark(b.leashes[slot].Load()) }

// forked publishes the PID of a started command. The supervisor calls it.
func (b *board) forked(slot, pid int) { b.slots[slot].Store(int32(pid)) }

// state returns the PID in a slot, or one of the slot constants.
func (b *board) state(slot int) int { return int(b.slots[slot].Load()) }

func (b *board) close() { unix.Munmap(b.memory) }
