package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"strconv"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/outbox/commands"
)

const (
	dispatchWorkers = 8
	dispatchKeys    = 1000
	handlerWait     = 50 * time.Millisecond
	// backlogPerProcess keeps one process busy for about 2.5 s.
	backlogPerProcess = 400

	// These variables make this program a worker process of a fleet.
	workerServerVar   = "DAYBOOK_BENCH_WORKER_SERVER"
	workerDatabaseVar = "DAYBOOK_BENCH_WORKER_DATABASE"
)

type (
	// keyedCall is the command number Seq, from 0, of its key.
	keyedCall struct {
		Key string
		Seq int
	}
	unorderedCall keyedCall
)

func nthKeyed(n int) any     { return keyedCall{strconv.Itoa(n % dispatchKeys), n / dispatchKeys} }
func nthUnordered(n int) any { return unorderedCall{Key: strconv.Itoa(n)} }

// callBus has handlers that wait as if for a remote service, and then append one event. A command out of order fails.
func callBus(store *pgstore.Store) *bus.Bus {
	notebooks := aggregate.NewRepository(store, notebook)
	handle := func(ctx context.Context, c keyedCall) (bus.Reply, error) {
		backoff.Sleep(ctx, handlerWait)
		_, err := notebooks.Handle(ctx, c.Key, func(n int) ([]noted, error) {
			if n != c.Seq {
				return nil, fmt.Errorf("command %d of key %s ran after %d others", c.Seq, c.Key, n)
			}
			return []noted{{payload}}, nil
		})
		return bus.Reply{}, err
	}
	b := buses.New(buses.Config{}, bus.Idempotent(store))
	bus.Handle(b, bus.TypeOf[keyedCall]("call.keyed", bus.Target(func(c keyedCall) string { return c.Key })), handle)
	bus.Handle(b, bus.TypeOf[unorderedCall]("call.unordered"), func(ctx context.Context, c unorderedCall) (bus.Reply, error) {
		return handle(ctx, keyedCall(c))
	})
	return b
}

// dispatchFigures compares four worker processes with one. Each fleet has its own database.
func dispatchFigures(name string, nth func(int) any) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) (_ []figure, failed error) {
		second, err := freshDatabase(ctx, e.server, e.pool.Config().ConnConfig.Database+"_single")
		if err != nil {
			return nil, err
		}
		defer second.Close()
		var sides []side
		for _, f := range []*fleet{{size: 4, pool: e.pool, nth: nth}, {size: 1, pool: second, nth: nth}} {
			if f.store, err = pgstore.New(ctx, f.pool, pgstore.Config{}); err != nil {
				return nil, err
			}
			defer f.store.Close()
			for range f.size {
				stop, err := startWorkerProcess(e.server.URL(), f.pool.Config().ConnConfig.Database)
				if err != nil {
					return nil, err
				}
				defer func() { failed = errors.Join(failed, stop()) }()
			}
			defer meanwhile(ctx, f.store.Run)()
			sides = append(sides, side{fmt.Sprintf("%d × %d workers", f.size, dispatchWorkers), func() (float64, error) { return f.rate(ctx) }})
		}
		rates, err := compare(name+" (commands/s)", sides...)
		if err != nil {
			return nil, err
		}
		title := fmt.Sprintf("four processes, %s, handlers wait %s", name, handlerWait)
		return []figure{newFigure("dispatch", title, "×", "one process", 3, true, divide(rates[0], rates[1]))}, nil
	}
}

// fleet sends commands to the worker processes of one database.
type fleet struct {
	size  int
	pool  *pgxpool.Pool
	store *pgstore.Store
	nth   func(int) any
	sent  int
}

// rate sends a backlog and measures its second half. The first half is the warm-up, in which idle processes join.
func (f *fleet) rate(ctx context.Context) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	b := callBus(f.store)
	backlog := make([]bus.Command, f.size*backlogPerProcess)
	for i := range backlog {
		var err error
		if backlog[i], err = b.Prepare(ctx, f.nth(f.sent), bus.WithID(uuid.New())); err != nil {
			return 0, err
		}
		f.sent++
	}
	if err := pgx.BeginFunc(ctx, f.pool, func(tx pgx.Tx) error { return commands.Enqueue(ctx, tx, backlog...) }); err != nil {
		return 0, err
	}
	f.store.Wake()
	before, err := f.awaitDone(ctx, f.sent-len(backlog)/2)
	if err != nil {
		return 0, err
	}
	start := time.Now()
	if _, err := f.awaitDone(ctx, f.sent); err != nil {
		return 0, err
	}
	rate := float64(f.sent-before) / time.Since(start).Seconds()
	return rate, checkRowCount(ctx, f.pool, "daybook.events", int64(f.sent))
}

// awaitDone returns the number of successful commands once it has reached want.
func (f *fleet) awaitDone(ctx context.Context, want int) (done int, err error) {
	for done < want {
		backoff.Sleep(ctx, 20*time.Millisecond)
		if err := f.pool.QueryRow(ctx, "SELECT count(*) FROM daybook.operations WHERE state = 'done'").Scan(&done); err != nil {
			return done, fmt.Errorf("%d of %d commands are done: %w", done, want, err)
		}
	}
	return done, nil
}

func startWorkerProcess(server, database string) (stop func() error, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), workerServerVar+"="+server, workerDatabaseVar+"="+database)
	cmd.Stderr = os.Stderr
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	return func() error { return errors.Join(input.Close(), cmd.Wait()) }, cmd.Start()
}

// runWorkerProcess runs a dispatcher until standard input closes, so it never outlives its parent.
func runWorkerProcess(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // an error ends the process too
		cancel()
	}()
	cfg, err := pgxpool.ParseConfig(os.Getenv(workerServerVar))
	if err != nil {
		return err
	}
	cfg.ConnConfig.Database = os.Getenv(workerDatabaseVar)
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	store, err := pgstore.New(ctx, pool, pgstore.Config{})
	if err != nil {
		return err
	}
	defer store.Close()
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	dispatcher, err := dispatch.NewDispatcher(pool, dispatch.Local(store.Outbox()), callBus(store),
		dispatch.Config{Workers: dispatchWorkers, Wake: store.Wake, Logger: logger})
	if err != nil {
		return err
	}
	defer meanwhile(ctx, store.Run)()
	return dispatcher.Run(ctx)
}
