package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/daybook-go/daybook/bench/live"
	"github.com/daybook-go/daybook/eventstore"
)

// watchFigures appends to 100 streams, with and without ten watchers of each stream's row. The watchers have their own
// pool, so that their connections can be counted.
func watchFigures(ctx context.Context, c *appContest) ([]figure, error) {
	cfg := c.env.pool.Config()
	cfg.ConnConfig.RuntimeParams["application_name"] = "watchers"
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer pool.Close()
	var keys []string
	for range 100 {
		keys = append(keys, uuid.NewString())
	}
	var next atomic.Int64
	events := slices.Repeat([]eventstore.EventData{c.app.event}, eventsPerAppend)
	appends := func() (float64, error) {
		return c.app.rateUntilCurrent(ctx, func() (float64, error) {
			return callsPerSecond(ctx, peerConns, slot, func(ctx context.Context, _, _ int) error {
				c.own.written.Add(eventsPerAppend)
				_, err := c.app.store.Append(ctx, eventstore.To(notebook.Stream(keys[next.Add(1)%100]), eventstore.AnyVersion, events...))
				return err
			})
		})
	}
	watched := func() (float64, error) { return live.Watched(ctx, pool, noteCounts, keys, 10, appends) }
	if _, err := appends(); err != nil { // warm connections and plans, and create the rows
		return nil, err
	}
	const name = "append rate with 1,000 watchers on 100 keys"
	rates, err := compare(name+" (per second)", side{"watched", watched}, side{"unwatched", appends})
	if err != nil {
		return nil, err
	}
	peaks, err := peakConnections(ctx, c.env, "watchers", func() error { _, err := watched(); return err })
	return []figure{
		newFigure("live", name, "", "no watchers", 0.85, true, divide(rates[0], rates[1])),
		newFigure("live", "peak connections of 1,000 watchers", "", "", 2, false, peaks),
	}, err
}

// transactionFigures compares one caller's commands in transactions of database/sql and of pgx.
func transactionFigures(ctx context.Context, c *appContest) ([]figure, error) {
	db := stdlib.OpenDB(*c.env.pool.Config().ConnConfig)
	defer db.Close()
	inSQLTx := func(ctx context.Context, id string) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		if _, err := c.app.app.WithSQLTx(tx).Send(ctx, id, addNote{payload}); err != nil {
			return errors.Join(err, tx.Rollback())
		}
		return tx.Commit()
	}
	inPgxTx := func(ctx context.Context, id string) error {
		return pgx.BeginFunc(ctx, c.env.pool, func(tx pgx.Tx) error {
			_, err := c.app.app.WithTx(tx).Send(ctx, id, addNote{payload})
			return err
		})
	}
	timed := func(name string, command func(context.Context, string) error) side {
		return side{name, func() (float64, error) {
			run := benchRun.Add(1)
			return callsPerSecond(ctx, 1, slot, func(ctx context.Context, _, n int) error {
				c.own.written.Add(1)
				return command(ctx, fmt.Sprint(run, "-", n/appendsPerName))
			})
		}}
	}
	sides := []side{timed("sql.Tx", inSQLTx), timed("pgx.Tx", inPgxTx)}
	for _, s := range sides { // warm connections and plans
		if _, err := s.measure(); err != nil {
			return nil, err
		}
	}
	const name = "command rate in a *sql.Tx, 1 caller"
	rates, err := compare(name+" (per second)", sides...)
	if err != nil {
		return nil, err
	}
	return []figure{newFigure("live", name, "", "the same in a pgx.Tx", 0.8, true, divide(rates[0], rates[1]))}, c.app.awaitView(ctx)
}
