package queue

import (
	"context"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
)

// workers is the number of commands that a default App runs at once.
const workers = 64

type (
	// newsletter is the throttled command.
	newsletter struct{ Issue int }
	// call is the command that hangs.
	call struct{}
)

// app is a default App with the three types of command.
type app struct {
	*daybook.App
	pings
	pool     *pgxpool.Pool
	provider sync.RWMutex // locked while calls hang
	calls    atomic.Int64 // that have started
}

// withApp calls f while a new App runs.
func withApp(ctx context.Context, pool *pgxpool.Pool, f func(context.Context, *app) error) error {
	a := &app{App: daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)}), pool: pool}
	defer a.Close()
	a.store = func(ctx context.Context, p ping) error {
		_, err := a.Enqueue(ctx, "ping-"+strconv.FormatInt(p.N, 10), p)
		return err
	}
	a.unfinished = func(ctx context.Context) (int, error) {
		return count(ctx, pool, "SELECT count(*) FROM daybook.operations WHERE type = 'ping' AND state <> 'done'")
	}
	daybook.Handle(a.App, "ping", func(_ context.Context, _ string, p ping) (bus.Reply, error) {
		a.handle(p)
		return bus.Reply{}, nil
	}, bus.WithoutKey())
	daybook.Handle(a.App, "newsletter", func(context.Context, string, newsletter) (bus.Reply, error) {
		return bus.Reply{}, nil
	}, bus.WithoutKey(), bus.WithLimit(&bus.Limit{PerSecond: 2}))
	daybook.Handle(a.App, "call", func(context.Context, string, call) (bus.Reply, error) {
		a.calls.Add(1)
		a.provider.RLock()
		defer a.provider.RUnlock()
		return bus.Reply{}, nil
	}, bus.WithoutKey())
	if err := a.Migrate(ctx); err != nil {
		return err
	}
	if err := a.Run(ctx, func(ctx context.Context) error { return f(ctx, a) }); err != nil {
		return err
	}
	return ctx.Err()
}
