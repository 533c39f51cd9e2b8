package sandbox

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"github.com/filchsched/filch/node/carry/internal/wire"
	"github.com/filchsched/filch/node/store"
)

// relayOf returns a client with an empty store for a job of the home, which reaches the given relay.
func relayOf(t *testing.T, job wire.Key, dial func(wire.Key) (io.ReadWriteCloser, error)) *homeClient {
	client := &homeClient{cache: newStock(t, t.TempDir()), key: job, folder: folderID{"home", job}}
	client.relays.dial = func(_ context.Context, _ string, key wire.Key) (io.ReadWriteCloser, error) { return dial(key) }
	t.Cleanup(client.close)
	return client
}

func TestARelayServesLaterJobsAndEarlierReleases(t *testing.T) {
	for _, isEarlierRelease := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			relay, job := relayOf(t, wire.Key{1}, nil), wire.Key{2}
			if isEarlierRelease {
				job = relay.key
			}
			hash := relay.cache.storePiece([]byte("text"))
			relay.relaySource().add(hash)
			client := relayOf(t, job, func(key wire.Key) (io.ReadWriteCloser, error) {
				serve := relay.cache.relay(key)
				if serve == nil || isEarlierRelease && key.IsOfHome() {
					return nil, errors.ErrUnsupported
				}
				return serveOnPipe(serve)
			})
			read := &rangeRead{hash: hash, buf: make([]byte, 4)}
			if err := client.fetchFromRelay(t.Context(), "relay", []*rangeRead{read}); err != nil || string(read.buf) != "text" {
				t.Errorf("earlier release %t: got %q, %v", isEarlierRelease, read.buf, err)
			}
		})
	}
}

// TestARelayWaitsForContentsFromAnotherRelay stands for the first node of a site, which fetches from another site.
func TestARelayWaitsForContentsFromAnotherRelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, hash := relayOf(t, wire.Key{}, nil).relaySource(), store.HashOf([]byte("text"))
		defer source.expectReferred([]*rangeRead{{hash: hash}})()
		has, err := source.await(hash, func() error {
			source.add(hash)
			return nil
		})
		if !has || err != nil {
			t.Errorf("the relay has not waited: %v", err)
		}
	})
}
