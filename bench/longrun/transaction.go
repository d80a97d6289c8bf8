package longrun

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/projection"
)

// The load beside the open transaction is paced, so that the count of blocks does not depend on the machine.
const (
	pacedPerSecond = 100
	// pacedInUse aggregates take turns. Each is replaced after pacedPerStream commands.
	pacedInUse, pacedPerStream = 10, 20
	// pacedPerRead is the number of commands for each that is followed by a read of its write.
	pacedPerRead = 10
	// pacedWarmUp commands are sent at once, before the paced ones.
	pacedWarmUp = 2000
)

type counted struct{ Cents int64 }

var (
	counter = aggregate.Define("counter", func(sum int64, e counted) int64 { return sum + e.Cents },
		eventstore.NewCatalog(eventstore.TypeOf[counted]("counter.counted")))

	totals = projection.View[string, int64]{
		Name: "totals", Version: 1, Events: counter.Catalog(),
		Folds: []projection.Fold[string, int64]{
			projection.On(projection.ByStream, func(sum int64, e projection.Event[counted]) int64 { return sum + e.Payload.Cents }),
		},
	}
)

// pacedApp sends commands to a default App.
type pacedApp struct {
	*daybook.App
	pool *pgxpool.Pool
	send func(context.Context) error // sends the next command
	sent int
}

// OpenTransaction counts the blocks that a command costs while a read-only transaction keeps vacuum from removing old row
// versions. It returns the count of the last window divided by that of the first. Both lengths are in seconds.
func OpenTransaction(ctx context.Context, pool *pgxpool.Pool, seconds, window int) (growth float64, err error) {
	a := &pacedApp{App: daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)}), pool: pool}
	daybook.Command(a.App, "counter.count", daybook.Aggregate(a.App, counter), func(c counted, _ int64) ([]counted, error) {
		return []counted{c}, nil
	})
	a.Project(totals)
	a.send = a.sendAndRead
	growth, err = a.growthBesideTransaction(ctx, "blocks per command", pacedWarmUp, seconds, window)
	if err != nil {
		return 0, err
	}
	return growth, checkValue(ctx, pool, "SELECT sum(value) FROM readmodels.totals_v1", int64(a.sent))
}

func (a *pacedApp) growthBesideTransaction(ctx context.Context, title string, warmUp, seconds, window int) (growth float64, err error) {
	if err := a.Migrate(ctx); err != nil {
		return 0, err
	}
	var first, last tableCounts
	err = a.Run(ctx, func(ctx context.Context) (err error) {
		for range warmUp { // fill the first pages and prepare the statements
			if err := a.send(ctx); err != nil {
				return err
			}
		}
		if _, err := a.blocksPerCommand(ctx, 3); err != nil { // sessions report their counts a second late
			return err
		}
		report, err := a.pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly})
		if err != nil {
			return err
		}
		defer report.Rollback(ctx)
		if _, err := report.Exec(ctx, "SELECT count(*) FROM daybook.streams"); err != nil { // takes the snapshot
			return err
		}
		if first, err = a.blocksPerCommand(ctx, window); err != nil {
			return err
		}
		if _, err = a.blocksPerCommand(ctx, seconds-2*window); err != nil {
			return err
		}
		if last, err = a.blocksPerCommand(ctx, window); err != nil {
			return err
		}
		return errors.Join(report.Commit(ctx), a.WaitIdle(ctx))
	})
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return 0, err
	}
	printGrowth(title, first, last, 0.5)
	return last.sum() / first.sum(), nil
}

// nextID returns the aggregate of the next command, and counts that command.
func (a *pacedApp) nextID() string {
	turn := a.sent % pacedInUse
	generation := (a.sent/pacedInUse + turn*pacedPerStream/pacedInUse) / pacedPerStream // the aggregates differ in age
	a.sent++
	return strconv.Itoa(generation*pacedInUse + turn)
}

func (a *pacedApp) sendAndRead(ctx context.Context) error {
	id := a.nextID()
	reply, err := a.Send(ctx, id, counted{Cents: 1})
	if err != nil || a.sent%pacedPerRead != 0 {
		return err
	}
	_, err = totals.Get(ctx, a.pool, id, projection.AtLeast(reply.Token), projection.Within(time.Minute))
	return err
}

// blocksPerCommand sends commands for some seconds. It counts the blocks of all sessions, whether cached or not.
func (a *pacedApp) blocksPerCommand(ctx context.Context, seconds int) (tableCounts, error) {
	const sql = `
SELECT relname, heap_blks_hit + heap_blks_read + coalesce(idx_blks_hit + idx_blks_read, 0) FROM pg_statio_user_tables`
	before, err := readTableCounts(ctx, a.pool, sql)
	if err != nil {
		return nil, err
	}
	start := time.Now()
	commands := seconds * pacedPerSecond
	for i := range commands {
		// A ticker would drop the commands of a stall, and so let a standing backlog run out.
		backoff.Sleep(ctx, time.Until(start.Add(time.Duration(i+1)*time.Second/pacedPerSecond)))
		if err := a.send(ctx); err != nil {
			return nil, err
		}
	}
	blocks, err := readTableCounts(ctx, a.pool, sql)
	for table := range blocks {
		blocks[table] = (blocks[table] - before[table]) / float64(commands)
	}
	return blocks, err
}
