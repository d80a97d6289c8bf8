package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/outbox/commands"
)

var queuedAccounts = []string{"a", "b", "c", "d"}

// crashWithClaims exits the process while commands are in flight. One command has finished, two run under claims, and one
// waits for a worker.
func (s *service) crashWithClaims(ctx context.Context) {
	b := bus.New(bus.Config{}, bus.Idempotent(s.store))
	bus.HandleAddressed(b, bus.TypeOf[post]("account.post"), s.accounts, func(p post, a account) ([]event, error) {
		if p != (post{2}) {
			<-ctx.Done()
		}
		return p.decide(a)
	})
	queue := must(commands.NewQueue(s.pool, commands.QueueConfig{}))
	dispatcher := must(commands.NewDispatcher(s.pool, commands.Local(s.store.Outbox()), b, commands.Config{Workers: 2, Timeout: time.Hour}))
	for i, id := range queuedAccounts {
		// With the deadline of ctx, the command could expire before the next program has been built.
		command := must(b.Prepare(context.WithoutCancel(ctx), post{int64(i + 1)}, bus.To(id)))
		must(queue.Enqueue(ctx, command))
	}
	go func() { check(dispatcher.Run(ctx)) }()
	s.awaitCount(ctx, 1, "daybook.operations WHERE state = 'done'")
	s.awaitCount(ctx, 3, "daybook.queued_commands")
	os.Exit(0)
}

func (s *service) drain(ctx context.Context) {
	defer s.start(ctx, 0, 0)()
	s.awaitCount(ctx, int64(len(queuedAccounts)), "daybook.operations WHERE state = 'done'")
	for _, id := range queuedAccounts {
		fmt.Print(id, must(s.accounts.Load(ctx, id)).State.Balance)
	}
}
