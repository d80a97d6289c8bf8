package pgstore_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// logLines records a store's log output.
type logLines struct{ livetest.LogBuffer }

func (l *logLines) has(text string) func() bool {
	return func() bool { return strings.Contains(l.String(), text) }
}

func (l *logLines) config() pgstore.Config {
	return pgstore.Config{Logger: l.Logger()}
}

// The store logs once when a transaction has held the safe head for too long, and once when the head is released.
func TestHeldHeadIsLogged(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) {
		c.ConnConfig.RuntimeParams["application_name"] = "nightly job"
	}))
	var lines logLines
	store := openStore(t, pool, lines.config())
	tx := beginAppend(t, store, pool, "slow")
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- store.WatchHead(ctx, time.Millisecond, time.Nanosecond) }()
	await(t, "the blocker to be logged", lines.has("nightly job"))
	for range 20 { // Gives the watcher time for more checks.
		if _, _, err := store.Blocker(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	mustCommit(t, tx)
	await(t, "the release to be logged", lines.has("no longer held"))
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if n := strings.Count(lines.String(), "\n"); n != 2 {
		t.Errorf("%d lines, want one for each change of state:\n%s", n, lines.String())
	}
}

// Appends are not logged. Losing and restoring the listener connection are logged once each.
func TestStoreLogsOnlyStateChanges(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	var lines logLines
	store := openStore(t, pool, lines.config())
	stop := runStore(t, store)
	awaitListening(t, store)
	const secret = "confidential-payload"
	for range 50 {
		mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent(secret)))
	}
	if got := lines.String(); got != "" {
		t.Errorf("appends were logged:\n%s", got)
	}
	const killSQL = `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'LISTEN%'`
	if n := queryValue[int](t, pool, killSQL); n != 1 {
		t.Fatalf("killed %d listeners, want 1", n)
	}
	await(t, "the reconnection to be logged", lines.has("listening for notifications again"))
	stop()
	got := lines.String()
	if n := strings.Count(got, "\n"); n != 2 || !strings.Contains(got, "interrupted") || strings.Contains(got, secret) {
		t.Errorf("%d lines, want the interruption and its end:\n%s", n, got)
	}
}
