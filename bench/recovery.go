package main

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/bench/recovery"
)

func crashRecoveryFigures(ctx context.Context, e *env) ([]figure, error) {
	rates, err := compare("commands/s",
		recoverySide(ctx, e, "killed", recovery.CommandRate, true), recoverySide(ctx, e, "stopped", recovery.CommandRate, false))
	if err != nil {
		return nil, err
	}
	return []figure{newFigure("recovery", "rate of queued commands after two kill -9", "", "two clean restarts", 0.8, true, divide(rates[0], rates[1]))}, nil
}

func takeoverFigures(ctx context.Context, e *env) ([]figure, error) {
	longestWait := func(ctx context.Context, pool *pgxpool.Pool, _ bool) (float64, error) {
		return recovery.LongestWait(ctx, pool)
	}
	waits, err := compare("longest wait (s)", recoverySide(ctx, e, "killed", longestWait, true))
	if err != nil {
		return nil, err
	}
	return []figure{newFigure("recovery", "longest wait of a token read after kill -9 of the views' process", "s", "", 1.5, false, waits[0])}, nil
}

func backlogRecoveryFigures(ctx context.Context, e *env) ([]figure, error) {
	times, err := compare("time to drain (ms)",
		recoverySide(ctx, e, "tenants", recovery.DrainTime, true), recoverySide(ctx, e, "no tenants", recovery.DrainTime, false))
	if err != nil {
		return nil, err
	}
	const name = "time to drain a tenant's 3,000 events, 300 ms per transaction"
	return []figure{newFigure("recovery", name, "", "an App without tenants", 2, false, divide(times[0], times[1]))}, nil
}

// recoverySide gives each round of a variant a new database and two minutes.
func recoverySide(ctx context.Context, e *env, name string, measure func(context.Context, *pgxpool.Pool, bool) (float64, error), variant bool) side {
	return side{name, func() (float64, error) {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
		defer cancel()
		database := e.pool.Config().ConnConfig.Database + "_round"
		pool, err := emptyDatabase(ctx, e.server, database)
		if err != nil {
			return 0, err
		}
		value, err := measure(ctx, pool, variant)
		pool.Close()
		return value, errors.Join(err, execOnServer(context.WithoutCancel(ctx), e.server, "DROP DATABASE "+database+" WITH (FORCE)"))
	}}
}
