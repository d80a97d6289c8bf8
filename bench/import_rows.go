package main

import (
	"context"
	"errors"
	"net/url"
	"os"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/internal/checks/release"
)

// importedRows compares App.Import of new rows with that of the latest release. Each build has its own database.
func importedRows(ctx context.Context, rig ledger.Rig) (_ []ledger.Result, err error) {
	const rows = 20_000
	temp, err := os.MkdirTemp("", "daybook-backfill-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(temp)
	own, released, err := buildTwice(ctx, "./ledger/backfill", temp)
	if err != nil {
		return nil, err
	}
	var sides []ledger.Side
	for _, build := range []struct{ name, program string }{{"Daybook", own}, {release.Version, released}} {
		pool, dbErr := rig.Database()
		if dbErr != nil {
			return nil, dbErr
		}
		process, startErr := child.Start[int64, float64](ctx, []string{build.program}, databaseVariable(pool))
		if startErr != nil {
			return nil, startErr
		}
		defer func() { err = errors.Join(err, process.Stop()) }()
		if _, err := process.Ask(rows / 4); err != nil { // warms connections and plans
			return nil, err
		}
		sides = append(sides, ledger.Side{Name: build.name, Measure: func() (float64, error) { return process.Ask(rows) }})
	}
	rates, err := rig.Compare("rows/s", sides...)
	if err != nil {
		return nil, err
	}
	return []ledger.Result{{Name: "App.Import of new rows", Against: "release " + release.Version, Bound: 0.9, Rounds: divide(rates[0], rates[1])}}, nil
}

// databaseVariable returns the environment variable that leads a program to the database of pool.
func databaseVariable(pool *pgxpool.Pool) string {
	address, _ := url.Parse(pool.Config().ConnString()) // the pool has parsed it
	address.Path = pool.Config().ConnConfig.Database
	return "DAYBOOK_DATABASE_URL=" + address.String()
}
