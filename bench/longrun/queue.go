package longrun

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
)

// QueueBesideTransaction is [OpenTransaction] for queued commands. Their handler does nothing, so only the queue's blocks
// count. If waits is set, the commands have a limit, and so pass through the table of waiting commands.
func QueueBesideTransaction(ctx context.Context, pool *pgxpool.Pool, waits bool, seconds, window int) (growth float64, err error) {
	a := &pacedApp{App: daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)}), pool: pool}
	title := "blocks per command"
	options := []bus.TypeOption{bus.WithoutKey()}
	if waits {
		title = "blocks per waiting command"
		options = append(options, bus.WithLimit(&bus.Limit{Concurrency: 8}))
	}
	daybook.Handle(a.App, "counter.count", func(context.Context, string, counted) (bus.Reply, error) { return bus.Reply{}, nil }, options...)
	a.send = func(ctx context.Context) error {
		_, err := a.Enqueue(ctx, a.nextID(), counted{Cents: 1})
		return err
	}
	growth, err = a.growthBesideTransaction(ctx, title, seconds, window)
	if err != nil {
		return 0, err
	}
	return growth, checkValue(ctx, pool, "SELECT count(*) FROM daybook.operations WHERE state = 'done'", int64(a.sent))
}
