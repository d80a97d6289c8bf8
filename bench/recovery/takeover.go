package recovery

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/projection"
)

const (
	// viewsVar makes a worker process run the views of this file.
	viewsVar = "DAYBOOK_BENCH_RECOVERY_VIEWS"

	readsAfterKill = 50
	readEvery      = 10 * time.Millisecond
	readPatience   = 30 * time.Second // longer than a lease
)

// entryCounts are a view with one segment, and one whose segments are divided between the processes.
var entryCounts = []projection.View[string, int64]{countView("counts", 1), countView("divided_counts", 4)}

func countView(name string, segments int) projection.View[string, int64] {
	return projection.View[string, int64]{Name: name, Version: 1, Events: events, Segments: segments, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(n int64, _ projection.Event[entered]) int64 { return n + 1 }),
	}}
}

func newReplica(pool *pgxpool.Pool) *daybook.App {
	app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	for _, view := range entryCounts {
		app.Project(view)
	}
	return app
}

// LongestWait kills the process that runs the views of an empty database, while a second replica stands by. That
// replica then appends events, and reads each with its token. LongestWait returns the seconds of the slowest read.
func LongestWait(ctx context.Context, pool *pgxpool.Pool) (_ float64, err error) {
	standby := newReplica(pool)
	defer standby.Close()
	if err := standby.Migrate(ctx); err != nil {
		return 0, err
	}
	owner := &service{pool: pool, output: os.Stderr}
	defer func() { err = errors.Join(err, owner.stop(true)) }()
	if err := owner.start(ctx, 1, viewsVar+"=1"); err != nil {
		return 0, err
	}
	if err := until(ctx, pool, `SELECT bool_and(expires_at > now()) FROM daybook.segments WHERE consumer LIKE $1`, "%counts"); err != nil {
		return 0, err
	}
	var longest time.Duration
	err = standby.Run(ctx, func(ctx context.Context) error {
		const sharedSQL = `SELECT count(DISTINCT owner) = $1 AND bool_and(expires_at > now()) FROM daybook.segments WHERE consumer = 'divided_counts'`
		if err := until(ctx, pool, sharedSQL, 2); err != nil {
			return err
		}
		backoff.Sleep(ctx, startTime+rand.N(time.Second)) // the kill comes at any moment between two polls of the standby
		if err := owner.stop(true); err != nil {
			return err
		}
		for n := range readsAfterKill {
			took, err := appendAndRead(ctx, standby, pool, strconv.Itoa(n))
			if err != nil {
				return err
			}
			longest = max(longest, took)
			backoff.Sleep(ctx, readEvery)
		}
		return nil
	})
	return longest.Seconds(), errors.Join(err, ctx.Err())
}

// appendAndRead returns the time from the commit of a stream's first event until both views have shown it.
func appendAndRead(ctx context.Context, app *daybook.App, pool *pgxpool.Pool, id string) (time.Duration, error) {
	data, err := events.Encode(entered{})
	if err != nil {
		return 0, err
	}
	result, err := app.Store().Append(ctx, eventstore.To(eventstore.NewStreamID("journal", id), eventstore.NoStream, data))
	if err != nil {
		return 0, err
	}
	began := time.Now()
	for _, view := range entryCounts {
		if _, err := view.Get(ctx, pool, id, projection.AtLeast(result.Token), projection.Within(readPatience)); err != nil {
			return 0, err
		}
	}
	return time.Since(began), nil
}
