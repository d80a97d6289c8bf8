package main

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/bench/memory"
	"github.com/daybook-go/daybook/bench/slow"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/outbox/jetstream"
)

// slowCalls is a saga of three calls, each of which waits for a provider.
var slowCalls = orderSetup{steps: functionSteps, provider: func() { time.Sleep(slow.Latency) }}

// slowSagaFigures compares that saga with a DBOS workflow. A round is timed until its last order is complete.
func slowSagaFigures(orders, inFlight int, bound float64) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) ([]figure, error) {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
		ours, err := daybookOrders(ctx, e.pool, "daybook", slowCalls)
		if err != nil {
			return nil, err
		}
		defer ours.stop()
		theirs, err := dbosOrders(ctx, e.pool, slowCalls)
		if err != nil {
			return nil, err
		}
		defer theirs.stop()
		var wal, peaks [2][]float64
		var sides []side
		for i, engine := range []*orderEngine{ours, theirs} {
			if _, err := engine.rateOf(ctx, 1024, 256); err != nil { // warms connections and plans
				return nil, err
			}
			sides = append(sides, side{[]string{"Daybook", "DBOS Go"}[i], func() (rate float64, err error) {
				debug.FreeOSMemory()
				before, beforeErr := walBytes(ctx, e)
				peaks[i] = append(peaks[i], memory.PeakTotal(func() { rate, err = engine.rateOf(ctx, orders, inFlight) }))
				after, afterErr := walBytes(ctx, e)
				wal[i] = append(wal[i], (after-before)/float64(orders))
				return rate, errors.Join(beforeErr, err, afterErr)
			}})
		}
		title := fmt.Sprintf("three calls of 200 ms, %d in flight: ", inFlight)
		rates, err := compare(title+"sagas/s", sides...)
		if err != nil {
			return nil, err
		}
		fmt.Printf("  bytes of WAL for each saga: Daybook %.0f, DBOS Go %.0f\n", median(wal[0]), median(wal[1]))
		return []figure{
			newFigure("slow", title+"sagas/s", "×", "DBOS Go", bound, true, divide(rates[0], rates[1])),
			newFigure("slow", title+"WAL for each saga", "×", "DBOS Go", 2.2, false, divide(wal[0], wal[1])),
			newFigure("slow", title+"peak memory", " MiB", "", 512, false, peaks[0]),
		}, errors.Join(ours.verify(ctx, e.pool), theirs.verify(ctx, e.pool))
	}
}

func walBytes(ctx context.Context, e *env) (bytes float64, err error) {
	err = e.pool.QueryRow(ctx, "SELECT (pg_current_wal_insert_lsn() - '0/0')::float8").Scan(&bytes)
	return bytes, err
}

// crowdedProvider shares its capacity among its calls, so beyond that it takes longer for each.
type crowdedProvider struct {
	mu            sync.Mutex
	running, peak int
}

const providerCapacity = 100

func (p *crowdedProvider) call() {
	time.Sleep(slow.Latency * time.Duration(max(p.add(1), providerCapacity)) / providerCapacity) // the workload
	p.add(-1)
}

func (p *crowdedProvider) add(n int) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running += n
	p.peak = max(p.peak, p.running)
	return p.running
}

// takePeak returns the most calls in flight since it was last called.
func (p *crowdedProvider) takePeak() (peak int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	peak, p.peak = p.peak, 0
	return peak
}

// crowdedProviderFigure keeps 1,024 sagas in flight, whose three calls share one provider.
func crowdedProviderFigure(ctx context.Context, e *env) (figure, error) {
	var provider crowdedProvider
	engine, err := daybookOrders(ctx, e.pool, "daybook", orderSetup{steps: functionSteps, provider: provider.call})
	if err != nil {
		return figure{}, err
	}
	defer engine.stop()
	settling, counting := time.Minute, 20*time.Second
	if *quick {
		settling, counting = settling/4, counting/4
	}
	defer time.AfterFunc(settling, func() { fmt.Println("  the most calls in flight at first:", provider.takePeak()) }).Stop()
	rate, err := callsPerSecond(ctx, 1024, settling+counting, func(ctx context.Context, _, _ int) error { return engine.next(ctx, false) })
	if err != nil {
		return figure{}, err
	}
	fmt.Printf("  %.0f sagas/s\n", rate)
	const name = "calls in flight to a provider that slows down beyond 100, after a minute"
	return newFigure("slow", name, "", "", 200, false, []float64{float64(provider.takePeak())}), engine.verify(ctx, e.pool)
}

// slowFeatureFigures measures a feature with 2,000 inputs, a quarter of that with -quick.
func slowFeatureFigures(feature slow.Feature) func(context.Context, *env) ([]figure, error) {
	return ledgerFigures("slow", func(ctx context.Context, rig ledger.Rig) ([]ledger.Result, error) {
		if *quick {
			return feature.Measure(ctx, rig, 500)
		}
		return feature.Measure(ctx, rig, 2000)
	})
}

// slowInboxFigures measures an inbox whose broker is far away. The relay that feeds it is close to the broker.
func slowInboxFigures(ctx context.Context, e *env) ([]figure, error) {
	var stops []func()
	defer func() {
		for _, stop := range stops {
			stop()
		}
	}()
	return slowFeatureFigures(slow.Feature{Name: "messages of an inbox", Register: func(r *slow.Run) func(context.Context) error {
		server, err := startJetStream(slow.Latency / 2)
		if err != nil {
			return func(context.Context) error { return err }
		}
		near, nearErr := jetstream.New(server.server.ClientURL(), jetstream.Config{})
		far, farErr := jetstream.New("nats://"+server.door.Addr().String(), jetstream.Config{})
		stops = append(stops, server.close)
		if err := errors.Join(nearErr, farErr); err != nil {
			return func(context.Context) error { return err }
		}
		r.Publish(topic, near)
		r.Inbox(far, inbox.Config{Name: "stock", Topic: topic}, func(_ context.Context, _ pgx.Tx, m inbox.Message) error {
			r.Serve(m.Stream.ID)
			return nil
		})
		stops = append([]func(){func() { near.Close(); far.Close() }}, stops...)
		return r.PlaceOrders
	}})(ctx, e)
}
