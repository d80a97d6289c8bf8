//go:build unix

package pgbouncer

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// Two callers send each command, so that groups meet duplicates and locked IDs.
func TestConcurrentEnqueueBehindPooler(t *testing.T) {
	url := serve(t)
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	cfg, err := pgxpool.ParseConfig(url)
	check(t, err)
	_, err = postgres.DetectPooler(ctx, cfg)
	check(t, err)
	pool := livetest.Connect(t, cfg)
	check(t, postgres.Migrate(ctx, pool, postgres.MigrateConfig{}))
	queue, err := dispatch.NewQueue(pool, dispatch.QueueConfig{})
	check(t, err)
	var callers sync.WaitGroup
	for caller := range 16 {
		callers.Go(func() {
			for n := range 10 {
				c := bus.Command{Type: "mail.send", Key: fmt.Sprint(caller/2, "-", n), Data: []byte("text")}
				if _, err := queue.Enqueue(ctx, c); err != nil {
					t.Error(err)
				}
			}
		})
	}
	callers.Wait()
	if n := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.outbox JOIN daybook.operations USING (id)"); n != 80 {
		t.Errorf("%d commands are stored, want 80", n)
	}
	checkNoLeaks(t, url)
}
