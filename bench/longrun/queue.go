package longrun

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
)

// standingBacklog is the number of commands that wait while as many arrive as their limit admits.
const standingBacklog = 500

// QueueBesideTransaction is [OpenTransaction] for queued commands. Their handler does nothing, so only the queue's blocks
// count. If waits is set, each command has its own target, and passes through the table of waiting commands.
func QueueBesideTransaction(ctx context.Context, pool *pgxpool.Pool, waits bool, seconds, window int) (growth float64, err error) {
	a := &pacedApp{App: daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)}), pool: pool}
	title := "blocks per command"
	warmUp := pacedWarmUp
	options := []bus.TypeOption{bus.WithoutKey()}
	if waits {
		title = "blocks per waiting command"
		warmUp = standingBacklog
		options = append(options, bus.WithLimit(&bus.Limit{PerSecond: pacedPerSecond}))
	}
	daybook.Handle(a.App, "counter.count", func(context.Context, string, counted) (bus.Reply, error) { return bus.Reply{}, nil }, options...)
	a.send = func(ctx context.Context) error {
		id := a.nextID()
		if waits {
			id = strconv.Itoa(a.sent)
		}
		_, err := a.Enqueue(ctx, id, counted{Cents: 1})
		return err
	}
	growth, err = a.growthBesideTransaction(ctx, title, warmUp, seconds, window)
	if err == nil && waits {
		err = a.checkWaited(ctx)
	}
	if err != nil {
		return 0, err
	}
	return growth, checkValue(ctx, pool, "SELECT count(*) FROM daybook.operations WHERE state = 'done'", int64(a.sent))
}

// checkWaited verifies that the commands after the warm-up passed through the table. Sessions report their counts late, so
// a tenth may be missing.
func (a *pacedApp) checkWaited(ctx context.Context) error {
	inserts, err := readTableCounts(ctx, a.pool, "SELECT relname, n_tup_ins FROM pg_stat_user_tables")
	if waited := inserts["queued_commands"]; err == nil && waited < 0.9*float64(a.sent-standingBacklog) {
		return fmt.Errorf("only %.0f of %d commands waited in the table", waited, a.sent)
	}
	return err
}
