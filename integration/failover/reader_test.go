package failover

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/projection"
)

func TestDocumentedReaderGrantsSuffice(t *testing.T) {
	page, err := os.ReadFile("../../docs/operations/deployment.md")
	check(t, err)
	_, grants, _ := strings.Cut(string(page), "-- Read rows.")
	grants, _, _ = strings.Cut(grants, "```")

	r := newReplicated(t)
	failing := total("failing")
	failing.Folds = []projection.Fold[string, balance]{projection.On(projection.ByStream,
		func(balance, projection.Event[deposited]) balance { panic("broken") })}
	check(t, projector.Install(t.Context(), r.pool, failing))
	runner, err := projector.NewRunner(r.pool, r.store.Log(), projection.Config{Attempts: 1, Logger: slog.New(slog.DiscardHandler)}, failing)
	check(t, err)
	livetest.Start(t, runner.Run)
	primary := r.primary.Load()
	r.exec(primary, "CREATE ROLE reader;"+grants+"GRANT USAGE ON SCHEMA windowed_v1 TO reader; GRANT SELECT ON ALL TABLES IN SCHEMA windowed_v1 TO reader")

	foreign, err := memory.New(memory.Config{}).Append(t.Context(), r.oneCent("a"))
	check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	for i, server := range []*pgserver.Server{primary, r.standby(nil)} {
		cfg := r.connect(server).Config()
		cfg.ConnConfig.RuntimeParams["role"] = "reader"
		db, token, sum := livetest.Connect(t, cfg), r.deposit(), int64(i+1)
		r.wantSums(db, sum, atLeast(token, timeout)...)
		r.wantSums(db, sum)
		head, err := r.store.HeadToken(ctx)
		check(t, err)
		waiter := projection.NewWaiter(db, projection.WaiterConfig{})
		check(t, waiter.WaitFor(ctx, head, r.async, r.inline))
		for _, v := range []projection.View[string, balance]{r.async, r.inline} {
			next, stop := iter.Pull2(v.Watch(ctx, db, "all", projection.AtLeast(token)))
			if row, err, _ := next(); row.Cents != sum || err != nil {
				t.Errorf("watch %s: got %d, %v; want %d", v.Name, row.Cents, err, sum)
			}
			stop()
		}

		if err := waiter.WaitFor(ctx, token, failing); !errors.Is(err, projection.ErrParked) {
			t.Errorf("wait for a blocked key: got %v, want ErrParked", err)
		}
		for _, err := range failing.Watch(ctx, db, "a") {
			if errors.Is(err, projection.ErrParked) {
				break
			} else if !errors.Is(err, projection.ErrNotFound) {
				t.Fatalf("watch a blocked key: got %v, want ErrParked", err)
			}
		}

		// A wait that lasts also looks at the end of the log, and on a standby at earlier epochs.
		tx, err := r.pool.Begin(ctx)
		check(t, err)
		open, err := livetest.InTx(r.store, tx).Append(ctx, r.oneCent("open"))
		check(t, err)
		for _, token := range []eventstore.Token{open.Token, foreign.Token} {
			if _, err := r.get(r.async)(db, atLeast(token, 300*time.Millisecond)...); !errors.Is(err, eventstore.ErrHistory) && !errors.As(err, new(*projection.StaleError)) {
				t.Errorf("got %v, want ErrHistory or a StaleError", err)
			}
		}
		check(t, tx.Rollback(ctx))

		for _, table := range []string{"events", "outbox", "letters"} {
			if _, err := db.Exec(ctx, "TABLE daybook."+table); err == nil {
				t.Errorf("the reader may read all of %s", table)
			}
		}
	}
}
