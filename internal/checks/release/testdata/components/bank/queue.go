package main

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/outbox/commands"
)

var queuedAccounts = []string{"a", "b", "c", "d"}

// crashWithClaims exits the process while commands are in flight. One command has finished, two run under claims, and one
// waits for a worker.
func (s *service) crashWithClaims(ctx context.Context) {
	var hanging atomic.Int64
	b := bus.New(bus.Config{}, bus.Idempotent(s.store))
	bus.HandleAddressed(b, bus.TypeOf[post]("account.post"), s.accounts, func(p post, a account) ([]event, error) {
		if p != (post{2}) {
			hanging.Add(1)
			<-ctx.Done()
		}
		return p.decide(a)
	})
	cfg := commands.Config{Workers: 2, Timeout: time.Hour, Lease: 3 * time.Second}
	dispatcher := must(commands.NewDispatcher(s.pool, commands.Local(s.store.Outbox()), b, cfg))
	s.enqueue(ctx)
	go func() { check(dispatcher.Run(ctx)) }()
	s.awaitCount(ctx, 1, "daybook.operations WHERE state = 'done'")
	await(ctx, "two commands hang", func() bool { return hanging.Load() >= 2 })
	os.Exit(0)
}

// enqueue queues a command with an idempotency key for each account, and prints the ID of its operation.
func (s *service) enqueue(ctx context.Context) {
	queue := must(commands.NewQueue(s.pool, commands.QueueConfig{}))
	for i, id := range queuedAccounts {
		// With the deadline of ctx, the command could expire before the next program has been built.
		command := must(s.bus.Prepare(context.WithoutCancel(ctx), post{int64(i + 1)}, bus.To(id), bus.WithKey("queued "+id)))
		fmt.Println(must(queue.Enqueue(ctx, command)))
	}
}

func (s *service) drain(ctx context.Context) {
	defer s.start(ctx, 0, 0)()
	s.awaitCount(ctx, int64(len(queuedAccounts)), "daybook.operations WHERE state = 'done'")
	s.enqueue(ctx) // only now, so that no duplicate can stand in for a lost command
	s.awaitCount(ctx, 0, "daybook.operations WHERE state <> 'done'")
	for _, id := range queuedAccounts {
		fmt.Print(id, must(s.accounts.Load(ctx, id)).State.Balance)
	}
}
