package eventlog_test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// besideRewrite stores three events, and calls read while their table is rewritten. As with REPACK (CONCURRENTLY), an
// earlier snapshot sees none of the new rows.
func besideRewrite(t *testing.T, read func(*pgxpool.Pool) error) error {
	pool, ctx := pgtest.New(t), t.Context()
	e := eventstore.EventData{Type: "noted", ContentType: "application/json", Data: []byte("{}")}
	_, err := livetest.Store(t, pool, pgstore.Config{}).Append(ctx, eventstore.To(eventstore.NewStreamID("note", "1"), eventstore.NoStream, e, e, e))
	livetest.Check(t, err)
	rewrite, err := pool.Begin(ctx)
	livetest.Check(t, err)
	defer rewrite.Rollback(ctx)
	livetest.Exec(t, rewrite, "ALTER TABLE daybook.events ADD COLUMN filler float8 DEFAULT random(); ALTER TABLE daybook.events DROP COLUMN filler")
	var reader errgroup.Group
	reader.Go(func() error { return read(pool) })
	livetest.Until(t, pool, "the reader waits", "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation')")
	livetest.Check(t, rewrite.Commit(ctx))
	return reader.Wait()
}

func TestScanBesideARewriteReturnsAllEvents(t *testing.T) {
	t.Parallel()
	count := 0
	err := besideRewrite(t, func(pool *pgxpool.Pool) error {
		return eventlog.ScanByStream(t.Context(), pool, "daybook", "note-", "note.", func(events []eventstore.RecordedEvent) error {
			count += len(events)
			return nil
		})
	})
	if err != nil || count != 3 {
		t.Errorf("got %d events and the error %v, want 3", count, err)
	}
}

func TestOperatorsReadBesideARewriteFails(t *testing.T) {
	t.Parallel()
	err := besideRewrite(t, func(pool *pgxpool.Pool) error {
		return bulk.Tx{ReadOnly: true}.Run(t.Context(), pool, func(tx pgx.Tx) error {
			return tx.QueryRow(t.Context(), "SELECT count(*) FROM daybook.events").Scan(new(int))
		})
	})
	if err == nil || !strings.Contains(err.Error(), "was rewritten while it was being read: try again") {
		t.Errorf("got %v, want an error about the rewrite", err)
	}
}
