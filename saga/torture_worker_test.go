package saga_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// The torture tests start this test binary again as a worker process that they can kill. These variables configure it.
const (
	tortureAt        = "DAYBOOK_SAGA_TORTURE_AT"        // "point:n:kill"
	tortureForgetful = "DAYBOOK_SAGA_TORTURE_FORGETFUL" // if set, the handlers are not idempotent
)

func init() { livetest.RunChild(tortureChild) }

func tortureChild(ctx context.Context, c livetest.Worker) error {
	c.Store.Close() // the worker opens its own
	ctx, end := context.WithCancel(ctx)
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // stdin closes when the test exits, for any reason
		end()
	}()
	return worker{
		url: pgtest.URL(c.Pool), logs: os.Stdout, reached: livetest.SignalAt(os.Getenv(tortureAt)), forgetful: os.Getenv(tortureForgetful) != "",
		managers: 1, dispatchers: 1,
	}.run(ctx)
}

// tortureLease is how long a killed worker's work waits to be taken over.
const tortureLease = 500 * time.Millisecond

// readyLine is the line that a worker prints when it starts working.
const readyLine = "up"

// worker is one process of an application, with its managers and dispatchers.
type worker struct {
	url                   string
	logs                  io.Writer
	reached               func(place string)
	forgetful             bool
	managers, dispatchers int
	sender                func(sagamanager.Sender) sagamanager.Sender // optional wrapper
}

// run runs the worker until ctx is cancelled.
func (w worker) run(ctx context.Context) error {
	pool, err := livetest.Pool(context.WithoutCancel(ctx), w.url, 8)
	if err != nil {
		return err
	}
	defer pool.Close()
	store, err := pgstore.New(ctx, pool, pgstore.Config{})
	if err != nil {
		return err
	}
	defer store.Close()
	b := ordersBus(store.Public(), w.forgetful, afterExecution(w.reached))
	sender := sagamanager.Sender(dispatch.ForSagas(b, store.Outbox()))
	if w.sender != nil {
		sender = w.sender(sender)
	}
	logger := slog.New(slog.NewTextHandler(w.logs, nil))
	runs := []func(context.Context) error{store.Run}
	for range w.managers {
		m, err := sagamanager.New(pool, store.Log(), sender, sagamanager.Config{
			Lease: tortureLease, Poll: 200 * time.Millisecond, RetryBase: 10 * time.Millisecond, RetryCap: 100 * time.Millisecond,
			Wake: store.Wake, Logger: logger,
		}, orderSaga)
		if err != nil {
			return err
		}
		runs = append(runs, m.Run)
	}
	for range w.dispatchers {
		d, err := dispatch.NewDispatcher(pool, dispatch.Local(store.Outbox()), b, dispatch.Config{Lease: tortureLease, Wake: store.Wake, Logger: logger})
		if err != nil {
			return err
		}
		runs = append(runs, d.Run)
	}
	_, _ = fmt.Fprintln(w.logs, readyLine)
	var all sync.WaitGroup
	errs := make([]error, len(runs))
	for i, run := range runs {
		all.Go(func() { errs[i] = run(ctx) })
	}
	all.Wait()
	return errors.Join(errs...)
}
