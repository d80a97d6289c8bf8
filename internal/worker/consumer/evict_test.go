package consumer

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestHandlerMayOutlastTheLease(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, slow := range map[string]txFunc{
		"computing": func(context.Context, pgx.Tx) error {
			<-time.After(3 * time.Second)
			return nil
		},
		"in a statement": func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "SELECT pg_sleep(3)")
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.handle = func(ctx context.Context, tx pgx.Tx, _ eventstore.RecordedEvent) error { return slow(ctx, tx) }
			for range 2 {
				w.run(w.worker(Config{Lease: time.Second, Classify: permanent}))
			}
			w.waitForCheckpoint(w.append("a", "slow"))
			if got := w.appliedValues(); !slices.Equal(got, []string{"slow"}) {
				t.Errorf("got applied values %q, want the event once\n%s", got, w.dump())
			}
		})
	}
}

// The first owner freezes while it holds a row lock that the second owner needs. The server's timeouts would release
// the lock only after two hours.
func TestNewOwnerEvictsFrozenTransaction(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	w.exec("CREATE UNIQUE INDEX ON seen (position)")
	w.dropLateRenewals()
	frozen, thaw := make(chan struct{}), make(chan struct{})
	freeze := sync.OnceFunc(func() {
		close(frozen)
		select {
		case <-thaw:
		case <-t.Context().Done():
		}
	})
	first := w.worker(Config{Lease: time.Hour, Timeout: time.Hour, Classify: permanent, Probe: func(point string) {
		if point == ProbeApplied {
			freeze()
		}
	}})
	at := w.append("a", "once")
	stop := w.run(first)
	<-frozen
	w.expireFrozenLease()
	w.run(w.worker(Config{Lease: time.Second, Classify: permanent}))
	w.waitForCheckpoint(at)
	close(thaw)
	stop()
	if got := w.appliedValues(); !slices.Equal(got, []string{"once"}) || w.keyState("a") != "" {
		t.Errorf("got applied values %q, want the event once and no blocked key\n%s", got, w.dump())
	}
}
