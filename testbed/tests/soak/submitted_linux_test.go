//go:build system

package soak

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"
)

// runSubmitted submits the job and follows it to its end.
func (j *job) runSubmitted(ctx context.Context) error {
	submission := j.submit(ctx)
	if j.fate == killed && submission.exit == 128+int(syscall.SIGKILL) {
		return nil // the job may exist, and checkCores then requires that it ends
	}
	if err := submission.err(); err != nil {
		return fmt.Errorf("refused: %w", err)
	}
	id := strings.TrimSpace(submission.stdout)
	if j.fate == cancelled {
		time.Sleep(j.fateDelay)
		if err := j.betweenRestarts(ctx, "cancel", id).err(); err != nil {
			return err
		}
	}
	if j.kind.home != "" {
		if err := j.awaitEnd(ctx, id); err != nil {
			return err
		}
	}
	result := j.betweenRestarts(ctx, "attach", "-k", id)
	if j.fate == cancelled {
		if result.exit > j.tasks {
			return result.err()
		}
		if j.kind.files == snapshotFiles { // the home node keeps the results until they are asked for
			if err := j.betweenRestarts(ctx, "fetch", id).err(); err != nil {
				return err
			}
		}
		return j.checkPartialOutput(result)
	}
	if j.kind.files == snapshotFiles {
		if err := j.betweenRestarts(ctx, "fetch", id).err(); err != nil {
			return err
		}
	}
	return j.checkResults(result)
}

func (j *job) submit(ctx context.Context) result {
	defer j.postponeRestarts()()
	args := slices.Concat([]string{"submit", "--name", j.name}, j.flags(), j.commandWithRows())
	if j.fate == killed {
		return j.client.interrupt(ctx, syscall.SIGKILL, j.fateDelay, args...)
	}
	return j.client.run(ctx, args...)
}

// awaitEnd waits until the job has ended. Its nodes may restart meanwhile.
func (j *job) awaitEnd(ctx context.Context, id string) error {
	for {
		state, err := j.node.Client().Wait(ctx, id)
		if err == nil && state.Ended != nil {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("waiting for %s: %w", id, cmp.Or(err, ctx.Err()))
		}
		time.Sleep(pollInterval)
	}
}

// betweenRestarts runs a command that needs both the client's node and the job's home node.
func (j *job) betweenRestarts(ctx context.Context, args ...string) result {
	defer j.postponeRestarts()()
	return j.client.run(ctx, args...)
}

func (j *job) postponeRestarts() (allow func()) {
	restartable := j.node // one of the two nodes is always "home"
	if restartable.Name == "home" {
		restartable = j.home
	}
	j.postponed.Store(true)
	restartable.restarting.RLock()
	j.postponed.Store(false)
	return restartable.restarting.RUnlock
}
