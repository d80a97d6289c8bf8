package main

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/outbox/commands"
)

var queuedAccounts = []string{"a", "b", "c", "d"}

// crashWithClaims exits the process while commands are in flight. One command has finished, two run under claims, and one
// waits for a worker.
func crashWithClaims(ctx context.Context, pool *pgxpool.Pool) {
	var hanging atomic.Int64
	decide := func(p post, a account) ([]event, error) {
		if p != (post{2}) {
			hanging.Add(1)
			<-ctx.Done()
		}
		return p.decide(a)
	}
	cfg := daybook.Config{Commands: commands.Config{Workers: 2, Timeout: time.Hour, Lease: 3 * time.Second}}
	s := newService(pool, options{config: cfg, decide: decide})
	s.enqueue(ctx)
	s.run(ctx, func(ctx context.Context) {
		s.awaitCount(ctx, 1, "daybook.operations WHERE state = 'done'")
		await(ctx, "two commands hang", func() bool { return hanging.Load() >= 2 })
		os.Exit(0)
	})
}

// enqueue queues a command with an idempotency key for each account, and prints the ID of its operation.
func (s *service) enqueue(ctx context.Context) {
	for i, id := range queuedAccounts {
		fmt.Println(must(s.app.Enqueue(ctx, id, post{int64(i + 1)}, bus.WithKey("queued "+id))))
	}
}

func (s *service) drain(ctx context.Context) {
	s.awaitCount(ctx, int64(len(queuedAccounts)), "daybook.operations WHERE state = 'done'")
	s.enqueue(ctx) // only now, so that no duplicate can stand in for a lost command
	s.awaitCount(ctx, 0, "daybook.operations WHERE state <> 'done'")
	for _, id := range queuedAccounts {
		fmt.Print(id, must(s.accounts.Load(ctx, id)).State.Balance)
	}
}
