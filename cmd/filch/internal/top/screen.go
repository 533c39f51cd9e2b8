package top

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/colorprofile"

	"github.com/filchsched/filch/cmd/filch/internal/render"
)

// refreshInterval is how often RunScreen polls the node.
const refreshInterval = 2 * time.Second

// A pollFunc queries the node and returns the response or the error as a message for a model.
type pollFunc func(context.Context) tea.Msg

// RunScreen shows a model on the terminal until the model quits. It calls each of feeds every refreshInterval and sends
// the results to the model. A slow feed does not delay the others.
func RunScreen(ctx context.Context, m tea.Model, terminal *os.File, feeds ...pollFunc) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	options := []tea.ProgramOption{tea.WithContext(ctx), tea.WithOutput(terminal)}
	if !render.WantsColour() {
		options = append(options, tea.WithColorProfile(colorprofile.Ascii))
	}
	p := tea.NewProgram(m, options...)
	var feeding sync.WaitGroup
	for _, feed := range feeds {
		feeding.Go(func() {
			for again := time.NewTicker(refreshInterval); ctx.Err() == nil; {
				p.Send(feed(ctx))
				select {
				case <-ctx.Done():
				case <-again.C:
				}
			}
		})
	}
	// Quit cleanly on SIGHUP, which would otherwise kill the process without restoring the terminal.
	hungUp, stop := signal.NotifyContext(ctx, syscall.SIGHUP)
	defer stop()
	context.AfterFunc(hungUp, p.Quit)
	_, err := p.Run()
	cancel()
	feeding.Wait()
	if errors.Is(err, tea.ErrInterrupted) {
		return nil
	}
	return err
}
