package tenants

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/saga/schedule"
)

// walTime covers two refreshes of the schedules at their default interval.
const walTime = 2 * time.Minute

// Idle compares the WAL that an idle App writes for 10,000 tenants with a daily job, and for one. Each side has its own
// server, so both are measured at once, in one round.
func Idle(ctx context.Context, c *contest) ([]Result, error) {
	var pools [2]*pgxpool.Pool
	var before [2]string
	var written [2]float64
	var err error
	for i, tenants := range [...]int{10_000, 1} {
		if pools[i], err = c.idleApp(ctx, tenants); err != nil {
			return nil, err
		}
	}
	for i, pool := range pools {
		err = errors.Join(err, pool.QueryRow(ctx, "SELECT pg_current_wal_insert_lsn()::text").Scan(&before[i]))
	}
	backoff.Sleep(ctx, walTime)
	for i, pool := range pools {
		err = errors.Join(err, pool.QueryRow(ctx, "SELECT (pg_current_wal_insert_lsn() - $1::text::pg_lsn)::float8", before[i]).Scan(&written[i]))
	}
	fmt.Printf("WAL in %v: %.0f bytes for 10,000 tenants, %.0f for one\n", walTime, written[0], written[1])
	return []Result{{Name: "WAL of 10,000 idle tenants with a daily job", Against: "one tenant", Bound: 2, AtMost: true, Rounds: []float64{written[0] / written[1]}}}, err
}

// idleApp starts a server and an App, and returns when all tenants have their schedule.
func (c *contest) idleApp(ctx context.Context, tenants int) (*pgxpool.Pool, error) {
	server, err := pgserver.Start(ctx, pgserver.Options{})
	if err != nil {
		return nil, err
	}
	c.closers = append(c.closers, server.Close)
	pool, err := pgxpool.New(ctx, server.URL())
	if err != nil {
		return nil, err
	}
	c.atEnd(pool.Close)
	app := daybook.New(pool, config)
	c.atEnd(app.Close)
	register(app)
	app.Schedule(schedule.Job{
		Name: "report", Cron: fmt.Sprintf("0 %d * * *", (time.Now().UTC().Hour()+12)%24), Missed: schedule.Once, EveryTenant: true,
		Run: func(context.Context, schedule.Firing) error { return nil },
	})
	if err := app.Migrate(ctx); err != nil {
		return nil, err
	}
	for n := range tenants {
		if err := app.Tenants().Add(ctx, tenant(n)); err != nil {
			return nil, err
		}
	}
	c.start(ctx, app.Run)
	for schedules := 0; schedules < tenants; backoff.Sleep(ctx, 200*time.Millisecond) {
		if err := pool.QueryRow(ctx, "SELECT count(*) FROM daybook.schedules").Scan(&schedules); err != nil {
			return nil, err
		}
	}
	_, err = pool.Exec(ctx, "VACUUM ANALYZE") // otherwise autovacuum would process the new rows during the measurement
	return pool, err
}
