package tenants

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/bench/callers"
	"github.com/daybook-go/daybook/bench/statements"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/projection"
)

const (
	streams = 4000
	// idleTime covers two renewals of the default lease.
	idleTime = 20 * time.Second / 3
)

// Commands compares an App that has 1,000 tenants with an App that has one. Both have the same number of streams.
func Commands(ctx context.Context, c *contest) ([]Result, error) {
	many, one := &site{tenants: 1000}, &site{tenants: 1}
	if err := errors.Join(many.open(ctx, c), one.open(ctx, c)); err != nil {
		return nil, err
	}
	both := func(title string, measure func(*site, context.Context, *contest) (float64, error)) (string, Side, Side) {
		return title, Side{"1,000 tenants", func() (float64, error) { return measure(many, ctx, c) }},
			Side{"one", func() (float64, error) { return measure(one, ctx, c) }}
	}
	rates, err := c.compareWarm(both("commands/s", (*site).rate))
	if err != nil {
		return nil, err
	}
	fmt.Printf("  peak connections: 1,000 tenants %v, one %v\n", many.peaks[1:], one.peaks[1:])
	var connections []float64
	for round := range rates {
		connections = append(connections, many.peaks[1+round]/one.peaks[1+round]) // after the warm-up
	}
	backoff.Sleep(ctx, idleTime) // polling slows down
	idle, err := c.compare(both("idle statements/s", (*site).idleRate))
	if err != nil {
		return nil, err
	}
	return []Result{
		{Name: "command rate, 1,000 tenants", Against: "one tenant", Bound: 0.9, Rounds: rates},
		{Name: "peak connections, 1,000 tenants", Against: "one tenant", Bound: 1, AtMost: true, Rounds: connections},
		{Name: "idle statements, 1,000 tenants", Against: "one tenant", Bound: 1.1, AtMost: true, Rounds: idle},
		{Name: "DDL statements for adding 1,000 tenants", AtMost: true, Rounds: []float64{many.ddl}},
	}, errors.Join(checkCounts(ctx, many.sent.Load(), many.pool), checkCounts(ctx, one.sent.Load(), one.pool))
}

// site is a running App in its own database.
type site struct {
	tenants    int
	database   string
	pool       *pgxpool.Pool
	app        *daybook.App
	statements statements.Counter
	sent       atomic.Int64
	peaks      []float64 // the most connections in each call of rate
	ddl        float64   // the DDL statements for adding the tenants, and for the first command of each
}

// countDDLSQL ends with one DDL statement, which proves that the trigger counts.
const countDDLSQL = `
CREATE TABLE public.ddl (tag text);
CREATE FUNCTION public.note_ddl() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.ddl VALUES (tg_tag); END';
CREATE EVENT TRIGGER note_ddl ON ddl_command_start EXECUTE FUNCTION public.note_ddl();
CREATE TABLE public.control ()`

// start creates the database, and runs an App with these further projections in it.
func (s *site) start(ctx context.Context, c *contest, projections ...projection.Definition) (err error) {
	if _, err := c.pool.Exec(ctx, "CREATE DATABASE "+s.database); err != nil {
		return err
	}
	c.closers = append(c.closers, func() error {
		_, err := c.pool.Exec(ctx, "DROP DATABASE "+s.database+" WITH (FORCE)")
		return err
	})
	cfg := c.pool.Config()
	cfg.ConnConfig.Database, cfg.ConnConfig.Tracer = s.database, &s.statements
	if s.pool, err = pgxpool.NewWithConfig(ctx, cfg); err != nil {
		return err
	}
	c.atEnd(s.pool.Close)
	s.app = daybook.New(s.pool, config)
	c.atEnd(s.app.Close)
	register(s.app)
	s.app.Project(projections...)
	if err := s.app.Migrate(ctx); err != nil {
		return err
	}
	c.start(ctx, s.app.Run)
	return s.app.WaitIdle(ctx)
}

func (s *site) open(ctx context.Context, c *contest) error {
	s.database = fmt.Sprint("bench_tenants_", s.tenants)
	if err := s.start(ctx, c); err != nil {
		return err
	}
	if _, err := s.pool.Exec(ctx, countDDLSQL); err != nil {
		return err
	}
	for n := range s.tenants {
		if err := errors.Join(s.app.Tenants().Add(ctx, tenant(n)), s.send(ctx, n, "first")); err != nil {
			return err
		}
	}
	if err := awaitView(ctx, s.app, s.pool); err != nil {
		return err
	}
	return s.pool.QueryRow(ctx, "SELECT count(*) - 1 FROM public.ddl HAVING count(*) > 0").Scan(&s.ddl)
}

func (s *site) send(ctx context.Context, n int, id string) error {
	s.sent.Add(1)
	_, err := s.app.Send(daybook.WithTenant(ctx, tenant(n%s.tenants)), id, note)
	return err
}

// rate sends two commands to each stream from 32 callers, and is timed until the view is current. Consecutive commands
// belong to different tenants.
func (s *site) rate(ctx context.Context, c *contest) (float64, error) {
	const calls = 2 * streams
	var took time.Duration
	ended := make(chan error, 1)
	go func() {
		var started atomic.Int64
		start := time.Now()
		_, err := callers.PerSecond(ctx, 32, 0, func(ctx context.Context, _, _ int) (err error) {
			for n := int(started.Add(1)); n <= calls && err == nil; n = int(started.Add(1)) {
				err = s.send(ctx, n, strconv.Itoa(n%streams))
			}
			return err
		})
		err = errors.Join(err, awaitView(ctx, s.app, s.pool))
		took = time.Since(start)
		ended <- err
	}()
	var peak, n float64
	var err error
	for err == nil && len(ended) == 0 && backoff.Sleep(ctx, 100*time.Millisecond) {
		err = c.pool.QueryRow(ctx, "SELECT count(*) FROM pg_stat_activity WHERE datname = $1 AND backend_type = 'client backend'", s.database).Scan(&n)
		peak = max(peak, n)
	}
	s.peaks, err = append(s.peaks, peak), errors.Join(err, <-ended)
	return calls / took.Seconds(), err
}

func (s *site) idleRate(ctx context.Context, _ *contest) (float64, error) {
	s.statements.Store(0)
	backoff.Sleep(ctx, idleTime)
	return float64(s.statements.Load()) / idleTime.Seconds(), ctx.Err()
}
