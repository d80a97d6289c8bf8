package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/bench/delay"
	"github.com/daybook-go/daybook/eventstore"
)

// appContest is a default App with one view, and the hand-written store that it is compared with.
type appContest struct {
	env       *env
	app       *appPeer
	flat      *pgxPeer
	own, peer *contestant // app and flat, with their event counts
}

// appMeasure measures one or more figures of the group app.
type appMeasure func(context.Context, *appContest) ([]figure, error)

// rateTarget is the lowest acceptable ratio for a number of callers.
type rateTarget struct {
	callers int
	bound   float64
}

// withApp opens both sides, directly or through the proxy. After the measurement it verifies the events and the view.
func withApp(proxied bool, measure appMeasure) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) ([]figure, error) {
		pool := e.pool
		if proxied {
			delayed, stop, err := delay.Proxy(ctx, pool)
			if err != nil {
				return nil, err
			}
			defer stop()
			pool = delayed
		}
		flat, err := openPgxPeer(ctx, pool)
		if err != nil {
			return nil, err
		}
		defer flat.pool.Close()
		app, err := openAppPeer(ctx, pool)
		if err != nil {
			return nil, err
		}
		defer app.stop()
		c := &appContest{
			env: e, app: app, flat: flat,
			own:  &contestant{name: "App", table: "daybook.events", store: app},
			peer: &contestant{name: "pgx", table: "flat_events", store: flat},
		}
		figures, err := measure(eventstore.WithMetadata(ctx, sample), c)
		if err != nil {
			return figures, err
		}
		return figures, errors.Join(
			checkRowCount(ctx, e.pool, c.peer.table, c.peer.written.Load()),
			checkRowCount(ctx, e.pool, c.own.table, c.own.written.Load()),
			app.checkView(ctx, c.own.written.Load()))
	}
}

// compareRates warms up both sides and returns the ratio of their rates, and the App's own rate. The App's time runs
// until its view is current.
func (c *appContest) compareRates(ctx context.Context, name string, bound float64, rate func(*contestant) (float64, error)) ([]figure, error) {
	sides := []side{
		{c.own.name, func() (float64, error) {
			return c.app.rateUntilCurrent(ctx, func() (float64, error) { return rate(c.own) })
		}},
		{c.peer.name, func() (float64, error) { return rate(c.peer) }},
	}
	for _, s := range sides {
		if _, err := s.measure(); err != nil {
			return nil, err
		}
	}
	rates, err := compare(name+" (per second)", sides...)
	if err != nil {
		return nil, err
	}
	return []figure{
		newFigure("app", name, "", againstPgx, bound, true, divide(rates[0], rates[1])),
		newFigure("app", name+", per second", "", "", 0, true, rates[0]),
	}, nil
}

// fill gives each side streams that have 20 events in the middle round, if each round and the warm-up add one.
func (c *appContest) fill(ctx context.Context, streams int) (map[*contestant][]uuid.UUID, error) {
	ids := map[*contestant][]uuid.UUID{}
	for _, one := range []*contestant{c.own, c.peer} {
		var err error
		if ids[one], err = one.fill(ctx, c.env, streams, 19-rounds/2); err != nil {
			return nil, err
		}
	}
	return ids, c.app.awaitView(ctx)
}

// appAppends compares appends of three events, each caller on its own streams.
func appAppends(targets ...rateTarget) appMeasure {
	return func(ctx context.Context, c *appContest) (figures []figure, _ error) {
		for _, target := range targets {
			rates, err := c.compareRates(ctx, fmt.Sprintf("append, 3 events, %d callers", target.callers), target.bound,
				func(one *contestant) (float64, error) { return one.appendRate(ctx, target.callers, slot/2) })
			if err != nil {
				return figures, err
			}
			figures = append(figures, rates...)
		}
		return figures, nil
	}
}

// appCommands compares commands that load about 20 events and append one. A round sends one command to every stream.
func appCommands(suffix string, targets ...rateTarget) appMeasure {
	return func(ctx context.Context, c *appContest) (figures []figure, _ error) {
		for _, target := range targets {
			streams := min(512*target.callers, 4096)
			if *quick {
				streams /= 2
			}
			ids, err := c.fill(ctx, streams)
			if err != nil {
				return figures, err
			}
			rates, err := c.compareRates(ctx, fmt.Sprintf("command, load 20 and append 1, %d callers%s", target.callers, suffix), target.bound,
				func(one *contestant) (float64, error) { return one.commandRate(ctx, target.callers, ids[one]) })
			if err != nil {
				return figures, err
			}
			figures = append(figures, rates...)
		}
		return figures, nil
	}
}

// appDiskFigure compares how much all tables and indexes grow per command. The events are small, so that their payload
// does not hide the overhead. Indexes grow in waves, so the figure is the total of all rounds.
func appDiskFigure(ctx context.Context, c *appContest) ([]figure, error) {
	const streams = 4096
	c.app.text, c.flat.text = payload[:20], payload[:20]
	ids, err := c.fill(ctx, streams)
	if err != nil {
		return nil, err
	}
	var growth []float64
	for _, one := range []*contestant{c.own, c.peer} {
		var before, after float64
		if err := c.env.pool.QueryRow(ctx, tableBytesSQL, one == c.peer).Scan(&before); err != nil {
			return nil, err
		}
		for range rounds {
			if _, err := one.commandRate(ctx, peerConns, ids[one]); err != nil {
				return nil, err
			}
		}
		if err := c.app.awaitView(ctx); err != nil {
			return nil, err
		}
		if err := c.env.pool.QueryRow(ctx, tableBytesSQL, one == c.peer).Scan(&after); err != nil {
			return nil, err
		}
		growth = append(growth, (after-before)/float64(streams*rounds))
	}
	fmt.Printf("  bytes per command: App %.0f, pgx %.0f\n", growth[0], growth[1])
	return []figure{
		newFigure("app", "bytes on disk per command without a key", "", againstPgx, 1.5, false, divide(growth[:1], growth[1:])),
		newFigure("app", "size of such a command", " bytes", "", 0, true, growth[:1]),
	}, nil
}

// tableBytesSQL sums the size of the hand-written table if $1 is true, and otherwise that of all other tables.
const tableBytesSQL = `SELECT sum(pg_total_relation_size(relid))::float8 FROM pg_stat_user_tables WHERE (relname = 'flat_events') = $1`

// appReadFigure compares the median time of one caller's command and the read of its write.
func appReadFigure(ctx context.Context, c *appContest) ([]figure, error) {
	ids, err := c.fill(ctx, 300)
	if err != nil {
		return nil, err
	}
	timed := func(one *contestant, commandThenRead func(context.Context, uuid.UUID) error) side {
		return side{one.name, func() (float64, error) {
			var times []float64
			for _, id := range ids[one] {
				one.written.Add(1)
				start := time.Now()
				if err := commandThenRead(ctx, id); err != nil {
					return 0, err
				}
				times = append(times, float64(time.Since(start).Microseconds()))
			}
			return median(times), nil
		}}
	}
	sides := []side{timed(c.own, c.app.commandThenRead), timed(c.peer, c.flat.commandThenRead)}
	for _, s := range sides { // warm connections and plans
		if _, err := s.measure(); err != nil {
			return nil, err
		}
	}
	const name = "command, then read of its write"
	times, err := compare(name+" (µs)", sides...)
	if err != nil {
		return nil, err
	}
	return []figure{newFigure("app", name, "×", againstPgx+" with an upsert", 4, false, divide(times[0], times[1]))}, nil
}
