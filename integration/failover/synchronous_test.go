//go:build unix

package failover

import (
	"context"
	"log/slog"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// A caller that gives up cancels the wait for the synchronous standby, and its commit becomes visible on the primary
// alone. A failover would lose it, so the retry must not succeed yet.
func TestDuplicateWaitsForSynchronousStandby(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	primary := c.primary.Load()
	app := daybook.New(c.pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(app.Close)
	registerShop(app)
	check(t, app.Migrate(t.Context()))
	store, err := app.Open(t.Context())
	check(t, err)
	event, err := shopEvents.Encode(placed{})
	check(t, err)
	write := func(id string) eventstore.Write {
		event.ID = uuid.NewSHA1(uuid.Nil, []byte(id))
		return eventstore.To(eventstore.NewStreamID("order", id), eventstore.NoStream, event)
	}
	calls := map[string]func(context.Context) error{
		"Send":    func(ctx context.Context) error { return place(ctx, app, 1) },
		"Enqueue": func(ctx context.Context) error { return place(ctx, app, 4) },
		"Append":  func(ctx context.Context) error { _, err := store.Append(ctx, write("a")); return err },
		"WithStreamsLocked": func(ctx context.Context) error {
			claim, w := eventstore.Claim{Key: "b"}, write("b")
			return store.WithStreamsLocked(ctx, &claim, []eventstore.StreamID{w.Stream}, func(ctx context.Context, s eventstore.LockedStreams) error {
				_, err := s.AppendOnce(ctx, claim, eventstore.Outcome{}, w)
				return err
			})
		},
	}
	// blocks reports whether call waits for the standby, and then cancels it.
	blocks := func(call func(context.Context) error) bool {
		const waiting = "EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')"
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		ended := make(chan error, 1)
		go func() { ended <- call(ctx) }()
		livetest.Eventually(t, "the call returns or waits", func() bool { return len(ended) > 0 || c.exec(primary, "SELECT "+waiting) == "t" })
		if len(ended) > 0 {
			check(t, <-ended)
			return false
		}
		cancel()
		c.await(primary, "NOT "+waiting)
		return <-ended != nil
	}
	check(t, place(t.Context(), app, 2)) // the first calls may write more than their commands
	check(t, place(t.Context(), app, 8))

	c.exec(primary, "ALTER SYSTEM SET synchronous_standby_names = '*'")
	c.exec(primary, "SELECT pg_reload_conf()")
	livetest.Eventually(t, "commits wait", func() bool {
		return blocks(func(ctx context.Context) error {
			_, err := c.pool.Exec(ctx, "CREATE SCHEMA probe; DROP SCHEMA probe")
			return err
		})
	})
	for name, call := range calls {
		if !blocks(call) {
			t.Errorf("%s succeeded without a standby", name)
		} else if !blocks(call) {
			t.Errorf("the retry of %s succeeded without a standby", name)
		}
	}
	c.standby(nil)
	for _, call := range calls {
		check(t, call(t.Context()))
	}
}
