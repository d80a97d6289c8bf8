package recovery

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/outbox/commands"
)

const (
	serverVar   = "DAYBOOK_BENCH_RECOVERY_SERVER"
	databaseVar = "DAYBOOK_BENCH_RECOVERY_DATABASE"

	processes = 2
	restarts  = 2
	bursts    = 20
	burstSize = 600
	targets   = 60
	// startTime lets the checks of a new process end, so that they slow neither side.
	startTime = time.Second
)

type ping struct{}

// newApp returns a default App whose handler writes one byte to the standard output.
func newApp(pool *pgxpool.Pool) *daybook.App {
	app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	daybook.Handle(app, "ping", func(context.Context, string, ping) (bus.Reply, error) {
		_, err := os.Stdout.WriteString(".")
		return bus.Reply{}, err
	}, bus.WithoutKey())
	return app
}

// IsWorker reports whether [CommandRate] or [LongestWait] has started this process, which must then call [Work].
func IsWorker() bool { return os.Getenv(serverVar) != "" }

// Work runs an App until the standard input is closed.
func Work(ctx context.Context) error {
	cfg, err := pgxpool.ParseConfig(os.Getenv(serverVar))
	if err != nil {
		return err
	}
	cfg.ConnConfig.Database = os.Getenv(databaseVar)
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	build := newApp
	if os.Getenv(viewsVar) != "" {
		build = newReplica
	}
	app := build(pool)
	defer app.Close()
	return app.Run(ctx, func(context.Context) error {
		_, err := io.Copy(io.Discard, os.Stdin)
		return err
	})
}

// service is a sender and its worker processes.
type service struct {
	pool    *pgxpool.Pool
	sender  *daybook.App
	sent    int
	workers []worker
	output  *os.File // the standard output of all workers
	handled *os.File // the other end of that pipe
}

type worker struct {
	*exec.Cmd
	input io.Closer
}

// CommandRate restarts the workers of an empty database twice, with SIGKILL if kill is set. It returns how many queued
// commands they then handle per second.
func CommandRate(ctx context.Context, pool *pgxpool.Pool, kill bool) (_ float64, err error) {
	s := &service{pool: pool, sender: newApp(pool)}
	defer s.sender.Close()
	if err := s.sender.Migrate(ctx); err != nil {
		return 0, err
	}
	if s.handled, s.output, err = os.Pipe(); err != nil {
		return 0, err
	}
	defer s.handled.Close()
	defer s.output.Close()
	defer context.AfterFunc(ctx, func() { _ = s.handled.Close() })()
	defer func() { err = errors.Join(err, s.stop(false)) }()
	for range 1 + restarts {
		if err := errors.Join(s.stop(kill), s.start(ctx, processes)); err != nil {
			return 0, err
		}
		if _, err := s.burst(ctx, 1); err != nil { // waits for the takeover
			return 0, err
		}
	}
	backoff.Sleep(ctx, startTime)
	var total time.Duration
	for range bursts {
		took, err := s.burst(ctx, burstSize)
		if err != nil {
			return 0, err
		}
		total += took
	}
	return bursts * burstSize / total.Seconds(), nil
}

func (s *service) start(ctx context.Context, n int, env ...string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	for range n {
		w := worker{Cmd: exec.CommandContext(ctx, self)}
		w.Env = append(os.Environ(), serverVar+"="+s.pool.Config().ConnString(), databaseVar+"="+s.pool.Config().ConnConfig.Database)
		w.Env = append(w.Env, env...)
		w.Stdout = s.output
		w.Stderr = os.Stderr
		if w.input, err = w.StdinPipe(); err != nil {
			return err
		}
		if err := w.Start(); err != nil {
			return err
		}
		s.workers = append(s.workers, w)
	}
	return nil
}

func (s *service) stop(kill bool) (err error) {
	for _, w := range s.workers {
		if kill {
			err = errors.Join(err, w.Process.Kill())
			_ = w.Wait() // reports the signal
		} else {
			err = errors.Join(err, w.input.Close(), w.Wait())
		}
	}
	s.workers = nil
	return err
}

// burst queues n commands in one transaction, and waits for their results. It returns the time from the first call of a
// handler to the last.
func (s *service) burst(ctx context.Context, n int) (_ time.Duration, err error) {
	batch := make([]bus.Command, n)
	for i := range batch {
		if batch[i], err = s.sender.Bus().Prepare(ctx, ping{}, bus.To(strconv.Itoa(i%targets))); err != nil {
			return 0, err
		}
	}
	if err := pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error { return commands.Enqueue(ctx, tx, batch...) }); err != nil {
		return 0, err
	}
	s.sent += n
	if _, err := io.CopyN(io.Discard, s.handled, 1); err != nil {
		return 0, err
	}
	began := time.Now()
	if _, err := io.CopyN(io.Discard, s.handled, int64(n-1)); err != nil {
		return 0, err
	}
	took := time.Since(began)
	return took, until(ctx, s.pool, `SELECT count(*) = $1 FROM daybook.operations WHERE state = 'done'`, s.sent)
}
