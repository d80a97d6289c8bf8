// Package slow times the features that wait for an outside party. That party takes 200 ms, and the database is 1 ms away.
package slow

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/bench/delay"
	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/eventstore"
)

// Latency is the time that an outside party takes to answer.
const Latency = 200 * time.Millisecond

const (
	smallInput = 10
	senders    = 32
)

// Feature is one way in which an App reaches an outside party.
type Feature struct {
	// Name says what an input is, in the plural.
	Name string
	// Register adds the feature to the App of a run. It returns the function that gives the running App its inputs.
	Register func(*Run) (feed func(context.Context) error)
}

// Run is one measurement, on a new App with a zero Config.
type Run struct {
	*daybook.App
	inputs int

	mu     sync.Mutex
	began  time.Time
	served map[string]bool
	done   chan time.Time // receives the time at which the last input was served
}

// Wait is a call of the outside party that serves some inputs.
func (r *Run) Wait(inputs ...string) {
	r.begin()
	time.Sleep(Latency) // the workload
	r.Serve(inputs...)
}

// Serve notes that inputs have reached their destination.
func (r *Run) Serve(inputs ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := len(r.served)
	for _, input := range inputs {
		r.served[input] = true
	}
	if before < r.inputs && len(r.served) >= r.inputs {
		r.done <- time.Now()
	}
}

// begin starts the clock, unless it is running.
func (r *Run) begin() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.began.IsZero() {
		r.began = time.Now()
	}
}

// each starts the clock, and calls send for every input.
func (r *Run) each(ctx context.Context, send func(ctx context.Context, input string) error) error {
	r.begin()
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(senders)
	for i := range r.inputs {
		all.Go(func() error { return send(ctx, strconv.Itoa(i)) })
	}
	return all.Wait()
}

type placed struct{ Order string }

var events = eventstore.NewCatalog(eventstore.TypeOf[placed]("order.placed"))

// PlaceOrders appends one event for each input, in a stream of its own.
func (r *Run) PlaceOrders(ctx context.Context) error {
	return r.each(ctx, func(ctx context.Context, order string) error {
		event, err := events.Encode(placed{order})
		if err == nil {
			_, err = r.Store().Append(ctx, eventstore.To(eventstore.NewStreamID("order", order), eventstore.NoStream, event))
		}
		return err
	})
}

// Measure returns the seconds for a small and a large input.
func (f Feature) Measure(ctx context.Context, rig ledger.Rig, largeInput int) (results []ledger.Result, _ error) {
	var sides []ledger.Side
	for _, inputs := range []int{smallInput, largeInput} {
		sides = append(sides, ledger.Side{Name: fmt.Sprint(inputs, " ", f.Name), Measure: func() (float64, error) {
			pool, err := rig.Database()
			if err != nil {
				return 0, err
			}
			defer pool.Close()
			return f.time(ctx, pool, inputs)
		}})
	}
	seconds, err := rig.Compare("seconds", sides...)
	for i := range seconds {
		results = append(results, ledger.Result{Name: "seconds for " + sides[i].Name, Rounds: seconds[i]})
	}
	return results, err
}

func (f Feature) time(ctx context.Context, database *pgxpool.Pool, inputs int) (seconds float64, _ error) {
	pool, stop, err := delay.Proxy(ctx, database)
	if err != nil {
		return 0, err
	}
	defer stop()
	app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	defer app.Close()
	r := &Run{App: app, inputs: inputs, served: map[string]bool{}, done: make(chan time.Time, 1)}
	feed := f.Register(r)
	if err := app.Migrate(ctx); err != nil {
		return 0, err
	}
	err = app.Run(ctx, func(ctx context.Context) error {
		if err := app.WaitIdle(ctx); err != nil { // the workers have their leases
			return err
		}
		if err := feed(ctx); err != nil {
			return err
		}
		select {
		case ended := <-r.done:
			seconds = ended.Sub(r.began).Seconds()
		case <-ctx.Done():
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	return seconds, ctx.Err()
}
