package deployments

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime/pprof"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/bench/child"
)

const (
	processVar  = "DAYBOOK_BENCH_REBUILD"
	callerCount = 32
	// busyAccounts is the number of accounts that receive commands. They follow those of the history.
	busyAccounts = 4000
)

// order is the one job of a process, which stands for a deployment.
type order struct {
	Server, Database string
	Profile          string // the file for a CPU profile

	Shape   Shape
	History history
	Version int
	ByHand  bool
	// KeepEpoch is the whole job: it declares that a copied database is complete.
	KeepEpoch bool
	// OnlyMigrate ends the job when Migrate has returned.
	OnlyMigrate bool
	// OnlyStart ends the job when Run has called its task.
	OnlyStart bool
	// Commands are sent until the switch.
	Commands bool
	// UntilHead ends the job when the version has passed all events. A Poison position needs that, since it blocks the switch.
	UntilHead bool
	Poison    int64
}

// usage is what a job has taken.
type usage struct {
	Elapsed, Processor time.Duration
	PeakMiB            float64
	Commands           int64
}

// IsProcess reports whether a measurement has started this program. It must then call [Serve].
func IsProcess() bool { return os.Getenv(processVar) != "" }

// Serve carries out the order of a measurement.
func Serve(ctx context.Context) error {
	return child.Serve(func(o order) (u usage, _ error) {
		if o.Profile != "" {
			file, err := os.Create(o.Profile)
			if err != nil {
				return u, err
			}
			defer file.Close()
			if err := pprof.StartCPUProfile(file); err != nil {
				return u, err
			}
			defer pprof.StopCPUProfile()
		}
		before, beforeErr := ownTime()
		u, err := o.carryOut(ctx)
		after, afterErr := ownTime()
		peak, peakErr := peakMiB()
		u.Processor, u.PeakMiB = after-before, peak
		return u, errors.Join(beforeErr, err, afterErr, peakErr)
	})
}

func (o order) carryOut(ctx context.Context) (u usage, _ error) {
	cfg, err := pgxpool.ParseConfig(o.Server)
	if err != nil {
		return u, err
	}
	cfg.ConnConfig.Database = o.Database
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return u, err
	}
	defer pool.Close()
	if o.KeepEpoch {
		return u, keepEpoch(ctx, pool)
	}
	began := time.Now()
	if o.ByHand {
		err := o.replayByHand(ctx, pool)
		return usage{Elapsed: time.Since(began)}, err
	}
	app := o.newApp(pool)
	defer app.Close()
	if err := app.Migrate(ctx); err != nil || o.OnlyMigrate {
		return usage{Elapsed: time.Since(began)}, err
	}
	err = app.Run(ctx, func(ctx context.Context) (err error) {
		switch {
		case o.OnlyStart:
		case o.Commands:
			if u, err = o.sendUntilSwitch(ctx, app, pool); err != nil {
				return err
			}
			return app.WaitIdle(ctx)
		case o.UntilHead:
			err = await(ctx, pool, "SELECT coalesce(min(floor), 0) >= $2 FROM daybook.segments WHERE version = $1", o.Version, o.History.size())
		case o.viewVersion() == 1:
			err = app.WaitIdle(ctx)
		default:
			err = awaitSwitch(ctx, pool, o.Version)
		}
		u.Elapsed = time.Since(began)
		return err
	})
	return u, err
}

type deposit struct{ Cents int64 }

func (o order) newApp(pool *pgxpool.Pool) *daybook.App {
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	if o.Poison != 0 {
		logger = slog.New(slog.DiscardHandler)
	}
	app := daybook.New(pool, daybook.Config{Logger: logger, Tenants: o.History.Tenants > 0})
	if o.Shape == State {
		addDeposit(app, owned)
	} else {
		addDeposit(app, account)
	}
	app.Project(o.views()...)
	return app
}

func addDeposit[S any](app *daybook.App, t *aggregate.Type[S, event]) {
	daybook.Command(app, "account.deposit", daybook.Aggregate(app, t), func(c deposit, _ S) ([]event, error) {
		return []event{deposited(c)}, nil
	})
}

// sendUntilSwitch deposits single cents until the new version is active.
func (o order) sendUntilSwitch(ctx context.Context, app *daybook.App, pool *pgxpool.Pool) (usage, error) {
	var sent atomic.Int64
	var switched atomic.Bool
	all, ctx := errgroup.WithContext(ctx)
	began := time.Now()
	for range callerCount {
		all.Go(func() (err error) {
			for err == nil && !switched.Load() {
				id := o.History.Accounts + 1 + int(sent.Add(1)%busyAccounts)
				_, err = app.Send(ctx, strconv.Itoa(id), deposit{1})
			}
			return err
		})
	}
	all.Go(func() error {
		defer switched.Store(true)
		return awaitSwitch(ctx, pool, o.Version)
	})
	err := all.Wait()
	return usage{Elapsed: time.Since(began), Commands: sent.Load()}, err
}

// awaitSwitch waits until readers get the rows of a version.
func awaitSwitch(ctx context.Context, pool *pgxpool.Pool, version int) error {
	return await(ctx, pool, "SELECT bool_and(role = 'active') FROM daybook.projection_versions WHERE version = $1", version)
}

// await polls a query until it returns true.
func await(ctx context.Context, pool *pgxpool.Pool, sql string, args ...any) error {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for done := false; !done; <-tick.C {
		if err := pool.QueryRow(ctx, sql, args...).Scan(&done); err != nil {
			return fmt.Errorf("wait for the build: %w", err)
		}
	}
	return nil
}
