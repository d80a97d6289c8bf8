package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
)

// peerConns is the pool size of every contestant, for any number of callers.
const peerConns = 32

const (
	againstPgx  = "hand-written pgx"
	againstGoes = "goes 0.3.6"
)

// peerStore is an event store under comparison. Its events are those of notebook.
type peerStore interface {
	// append stores n events in a stream that is at version.
	append(ctx context.Context, id uuid.UUID, version, n int) error
	// load decodes and folds a stream, and returns the number of its events.
	load(ctx context.Context, id uuid.UUID) (int, error)
	// command loads a stream and appends one event.
	command(ctx context.Context, id uuid.UUID) error
}

// contestant counts the events given to a store, so that its table can be checked afterwards.
type contestant struct {
	name, table string
	store       peerStore
	written     atomic.Int64
}

type contestants struct{ pgx, goes, daybook *contestant }

// withPeers opens the contestants for one entry, and verifies their row counts after it.
func withPeers(measure func(context.Context, *env, contestants) ([]figure, error)) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) ([]figure, error) {
		flat, err := openPgxPeer(ctx, e.pool)
		if err != nil {
			return nil, err
		}
		defer flat.pool.Close()
		goes, err := openGoesPeer(ctx, e)
		if err != nil {
			return nil, err
		}
		defer goes.store.Pool().Close()
		own, err := openDaybookPeer(ctx, e)
		if err != nil {
			return nil, err
		}
		defer own.store.Close()
		c := contestants{
			pgx:     &contestant{name: "pgx", table: "flat_events", store: flat},
			goes:    &contestant{name: "goes", table: "public.events", store: goes},
			daybook: &contestant{name: "Daybook", table: "daybook.events", store: own},
		}
		figures, err := measure(eventstore.WithMetadata(ctx, sample), e, c)
		if err != nil {
			return figures, err
		}
		for _, one := range []*contestant{c.pgx, c.goes, c.daybook} {
			err = errors.Join(err, checkRowCount(ctx, e.pool, one.table, one.written.Load()))
		}
		return figures, err
	}
}

// peerAppendFigures compares appends of three events, each caller on its own streams.
func peerAppendFigures(ctx context.Context, _ *env, c contestants) ([]figure, error) {
	var sides []side
	for _, one := range []*contestant{c.daybook, c.goes} {
		if _, err := one.appendRate(ctx, peerConns, slot/5); err != nil { // warm connections and plans
			return nil, err
		}
		sides = append(sides, side{one.name, func() (float64, error) { return one.appendRate(ctx, peerConns, c.turn(one)) }})
	}
	const name = "bare store: append, 3 events, 32 callers"
	rates, err := compare(name+" (appends/s)", sides...)
	if err != nil {
		return nil, err
	}
	return []figure{newFigure("peers", name, "", againstGoes, 1, true, divide(rates[0], rates[1]))}, nil
}

// turn is how long a contestant runs in each round. The distance to goes is large, so a shorter sample shows it.
func (c contestants) turn(one *contestant) time.Duration {
	if one == c.goes {
		return slot / 4
	}
	return slot / 2
}

func (c *contestant) appendRate(ctx context.Context, callers int, d time.Duration) (float64, error) {
	ids := make([]uuid.UUID, callers)
	return callsPerSecond(ctx, callers, d, func(ctx context.Context, caller, n int) error {
		if n%appendsPerName == 0 {
			ids[caller] = uuid.New()
		}
		c.written.Add(eventsPerAppend)
		return c.store.append(ctx, ids[caller], n%appendsPerName*eventsPerAppend, eventsPerAppend)
	})
}

// peerCommandFigures compares commands that load about 20 events and append one. A round sends one command to every
// stream, so all sides load streams of the same length however fast they are.
func peerCommandFigures(ctx context.Context, e *env, c contestants) ([]figure, error) {
	var sides []side
	for _, one := range []*contestant{c.daybook, c.goes} {
		streams := 4096
		if one == c.goes || *quick {
			streams = 512
		}
		ids, err := one.fill(ctx, e, streams, 19-rounds/2) // 20 events in the middle round
		if err != nil {
			return nil, err
		}
		pass := func() (float64, error) { return one.commandRate(ctx, peerConns, ids) }
		if _, err := pass(); err != nil { // warm connections and plans
			return nil, err
		}
		sides = append(sides, side{one.name, pass})
	}
	const name = "bare store: command, load 20 and append 1, 32 callers"
	rates, err := compare(name+" (commands/s)", sides...)
	if err != nil {
		return nil, err
	}
	return []figure{newFigure("peers", name, "", againstGoes, 1, true, divide(rates[0], rates[1]))}, nil
}

// commandRate sends one command to every stream, and returns commands per second.
func (c *contestant) commandRate(ctx context.Context, callers int, ids []uuid.UUID) (float64, error) {
	c.written.Add(int64(len(ids)))
	return forEachStream(ctx, callers, ids, c.store.command)
}

// peerLoadFigures compares one caller's loads of streams of 1,000 events.
func peerLoadFigures(ctx context.Context, e *env, c contestants) ([]figure, error) {
	const streams, length = 16, 1000
	var sides []side
	for _, one := range []*contestant{c.daybook, c.pgx, c.goes} {
		ids, err := one.fill(ctx, e, streams, length)
		if err != nil {
			return nil, err
		}
		load := func(ctx context.Context, _, n int) error {
			got, err := one.store.load(ctx, ids[n%streams])
			if err == nil && got != length {
				err = fmt.Errorf("loaded %d events, want %d", got, length)
			}
			return err
		}
		if _, err := callsPerSecond(ctx, 1, slot/5, load); err != nil { // warm plans and pages
			return nil, err
		}
		sides = append(sides, side{one.name, func() (float64, error) { return callsPerSecond(ctx, 1, c.turn(one), load) }})
	}
	const name = "bare store: load of 1,000 events"
	rates, err := compare(name+" (loads/s)", sides...)
	if err != nil {
		return nil, err
	}
	return []figure{
		newFigure("peers", name, "", againstPgx, 0.62, true, divide(rates[0], rates[1])),
		newFigure("peers", name, "", againstGoes, 1, true, divide(rates[0], rates[2])),
	}, nil
}

// fill creates streams of a length and updates the table's statistics.
func (c *contestant) fill(ctx context.Context, e *env, streams, length int) ([]uuid.UUID, error) {
	ids := make([]uuid.UUID, streams)
	for i := range ids {
		ids[i] = uuid.New()
	}
	c.written.Add(int64(streams * length))
	_, err := forEachStream(ctx, peerConns, ids, func(ctx context.Context, id uuid.UUID) error { return c.store.append(ctx, id, 0, length) })
	if err != nil {
		return nil, fmt.Errorf("fill %s: %w", c.name, err)
	}
	_, err = e.pool.Exec(ctx, "VACUUM ANALYZE "+c.table)
	return ids, err
}

// forEachStream lets several callers share the streams, and returns calls per second.
func forEachStream(ctx context.Context, callers int, ids []uuid.UUID, call func(context.Context, uuid.UUID) error) (float64, error) {
	var next atomic.Int64
	running, ctx := errgroup.WithContext(ctx)
	start := time.Now()
	for range callers {
		running.Go(func() error {
			for i := next.Add(1); i <= int64(len(ids)); i = next.Add(1) {
				if err := call(ctx, ids[i-1]); err != nil {
					return err
				}
			}
			return nil
		})
	}
	err := running.Wait()
	return float64(len(ids)) / time.Since(start).Seconds(), err
}
