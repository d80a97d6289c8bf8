package main

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/bench/longrun"
	"github.com/daybook-go/daybook/bench/queue"
)

// queueFigures measures an entry of package queue.
func queueFigures(entry queue.Entry) func(context.Context, *env) ([]figure, error) {
	return withSecondDatabase(func(ctx context.Context, first, second *pgxpool.Pool) (figures []figure, _ error) {
		results, err := entry(ctx, queue.Contest{Pool: first, Second: second, Quick: *quick, Compare: compareQueues})
		for _, r := range results {
			figures = append(figures, newFigure("queue", r.Name, "", r.Against, r.Bound, !r.AtMost, r.Rounds))
		}
		return figures, err
	})
}

func compareQueues(title string, sides ...queue.Side) ([][]float64, error) {
	var all []side
	for _, s := range sides {
		all = append(all, side{s.Name, s.Measure})
	}
	return compare(title, all...)
}

// queueTransactionFigures runs both loads at once. They are paced, and each database counts its own blocks.
func queueTransactionFigures(ctx context.Context, first, second *pgxpool.Pool) ([]figure, error) {
	seconds, window := openTransactionSeconds()
	var direct, waiting float64
	loads, ctx := errgroup.WithContext(ctx)
	loads.Go(func() (err error) {
		direct, err = longrun.QueueBesideTransaction(ctx, first, false, seconds, window)
		return err
	})
	loads.Go(func() (err error) {
		waiting, err = longrun.QueueBesideTransaction(ctx, second, true, seconds, window)
		return err
	})
	if err := loads.Wait(); err != nil {
		return nil, err
	}
	const against = "the same at its start"
	return []figure{
		newFigure("queue", "blocks per command after 160 s beside an open transaction", "", against, 1.5, false, []float64{direct}),
		newFigure("queue", "blocks per waiting command after 160 s beside an open transaction", "", against, 1.5, false, []float64{waiting}),
	}, nil
}

// withSecondDatabase gives an entry two databases and ten minutes.
func withSecondDatabase(measure func(ctx context.Context, first, second *pgxpool.Pool) ([]figure, error)) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) ([]figure, error) {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
		name := e.pool.Config().ConnConfig.Database + "_second"
		second, err := freshDatabase(ctx, e.server, name)
		if err != nil {
			return nil, err
		}
		figures, err := measure(ctx, e.pool, second)
		second.Close()
		return figures, errors.Join(err, execOnServer(context.WithoutCancel(ctx), e.server, "DROP DATABASE "+name+" WITH (FORCE)"))
	}
}
