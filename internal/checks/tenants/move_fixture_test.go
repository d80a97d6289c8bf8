package tenants

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

type moveEffect struct{ Name string }

func moveConfig(t *testing.T) daybook.Config {
	return daybook.Config{
		MaxConns: apptest.FewConns, Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
}

// moveWriters starts two writers, which retry while the tenant moves. stop returns the IDs that they have written.
func moveWriters(t *testing.T, send func(id string) error) (stop func() []string) {
	var wg sync.WaitGroup
	var done, refused atomic.Bool
	var ids [2][]string
	for w := range ids {
		wg.Go(func() {
			pace := time.NewTicker(150 * time.Millisecond)
			defer pace.Stop()
			for ; !done.Load() && len(ids[w]) < 2000; <-pace.C {
				id := fmt.Sprintf("w%d-%d", w, len(ids[w]))
				if err := send(id); err == nil {
					ids[w] = append(ids[w], id)
				} else if refused.Store(true); !eventstore.IsRetryable(err) {
					t.Errorf("a writer got %v, want a retryable error", err)
					return
				}
			}
		})
	}
	stop = sync.OnceValue(func() []string {
		done.Store(true)
		if wg.Wait(); !refused.Load() {
			t.Error("no writer met the move")
		}
		return slices.Concat(ids[:]...)
	})
	t.Cleanup(func() { stop() })
	return stop
}

func moveStart(t *testing.T, pools shardsPools, cfg daybook.Config, register func(*daybook.App)) (_ *daybook.Shards, acme context.Context) {
	s := daybook.NewShards(pools, cfg, register)
	t.Cleanup(s.Close)
	livetest.Check(t, s.Migrate(t.Context()))
	livetest.Check(t, s.Add(t.Context(), "acme", "s1"))
	livetest.Start(t, func(ctx context.Context) error { return s.Run(ctx) })
	return s, daybook.WithTenant(t.Context(), "acme")
}

// moveFail makes a store refuse the rows of a table that meet a condition, until repair is called.
func moveFail(t *testing.T, pool *pgxpool.Pool, table, condition string) (repair func()) {
	livetest.Exec(t, pool, "ALTER TABLE daybook."+table+" ADD CONSTRAINT broken CHECK (NOT ("+condition+")) NOT VALID")
	return func() { livetest.Exec(t, pool, "ALTER TABLE daybook."+table+" DROP CONSTRAINT broken") }
}
