package boundaries

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

var seed = flag.Uint64("model.seed", 1, "the seed of TestModel's schedule")

// TestModel interleaves the reads, appends, commits and rollbacks of several transactions in a seeded order. Each
// append must succeed exactly if a sequential model says so.
func TestModel(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, s := newPostgres(t)
	m := runModel(t, pool, s, max(600, testscale.N(10_000)))
	if m.violation != "" {
		t.Fatalf("seed %d: %s", *seed, m.violation)
	}
	if m.waits == 0 || m.conflicts == 0 || m.refusals == 0 {
		t.Errorf("seed %d: the schedule had %d waits, %d conflicts and %d refusals, want some of each", *seed, m.waits, m.conflicts, m.refusals)
	}
}

// The control shadows PostgreSQL's lock functions with ones that do nothing.
func TestModelFailsWithoutLocks(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMaxConns(8), pgtest.WithPoolConfig(func(c *pgxpool.Config) {
		c.ConnConfig.RuntimeParams["search_path"] = "public, pg_catalog"
	}))
	livetest.Exec(t, pool, `
CREATE FUNCTION public.pg_advisory_xact_lock(bigint) RETURNS int LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION public.pg_advisory_xact_lock_shared(bigint) RETURNS int LANGUAGE sql AS 'SELECT 1'`)
	markReady(t, pool, events)
	m := runModel(t, pool, livetest.Store(t, pool, pgstore.Config{}), 600)
	if m.violation == "" {
		t.Fatalf("seed %d: the model found no violation", *seed)
	}
	t.Log(m.violation)
}

// model is the committed state, and the transactions in progress.
type model struct {
	t       *testing.T
	pool    *pgxpool.Pool
	store   *pgstore.Store
	random  *rand.Rand
	actors  [5]actor
	streams int

	rooms   map[string]int    // the number of events in each boundary
	holders map[string]string // by name

	violation                  string
	waits, conflicts, refusals int
}

// actor runs one append in its own transaction.
type actor struct {
	tx      pgx.Tx        // nil while idle
	resume  chan struct{} // not nil while the actor is between its read and its append
	result  chan error    // not nil until the model has checked the result
	err     error
	allowed func() bool // reports whether the append is valid in the committed state
	apply   func()
}

func runModel(t *testing.T, pool *pgxpool.Pool, s *pgstore.Store, steps int) *model {
	m := &model{t: t, pool: pool, store: s, random: rand.New(rand.NewPCG(*seed, 0)), rooms: map[string]int{}, holders: map[string]string{}}
	busy := func() bool {
		for _, a := range m.actors {
			if a.tx != nil {
				return true
			}
		}
		return false
	}
	for step := 0; step < steps || busy(); step++ {
		switch a := &m.actors[m.random.IntN(len(m.actors))]; {
		case a.tx == nil && step < steps:
			m.start(a)
		case a.resume != nil:
			close(a.resume)
			a.resume = nil
		case a.tx != nil && a.result == nil:
			m.finish(a)
		}
		m.settle()
	}
	if stale, total := staleBookings(t, s); stale > 0 {
		m.violate("%d of %d bookings are stale", stale, total)
	}
	return m
}

func (m *model) violate(format string, args ...any) {
	if m.violation == "" {
		m.violation = fmt.Sprintf(format, args...)
	}
}

func (m *model) start(a *actor) {
	*a = actor{tx: begin(m.t, m.pool), result: make(chan error, 1), allowed: func() bool { return true }, apply: func() {}}
	m.streams++
	s, result, stream := livetest.InTx(m.store, a.tx), a.result, fmt.Sprint(m.streams)
	value := string(rune('a' + m.random.IntN(3)))
	send := func(stream string, event any) { go func() { result <- put(m.t, s, stream, event) }() }
	switch kind := m.random.IntN(10); {
	case kind < 5:
		read, resume := make(chan int), make(chan struct{})
		go func() {
			_, err := book(m.t.Context(), s, value, "", func(saw int) error { read <- saw; <-resume; return nil }, once)
			result <- err
		}()
		select {
		case err := <-result:
			m.t.Fatal(err)
		case saw := <-read:
			if saw != m.rooms[value] {
				m.violate("read %d events of room %s, want %d", saw, value, m.rooms[value])
			}
			a.resume, a.allowed, a.apply = resume, func() bool { return saw == m.rooms[value] }, func() { m.rooms[value]++ }
		}
	case kind == 5:
		a.apply = func() { m.rooms[value]++; m.rooms["z"]++ }
		send(stream, Blocked{[]string{value, "z"}})
	case kind == 6:
		send(stream, Cleaned{value})
	case kind < 9 || m.holders[value] == "":
		a.allowed, a.apply = func() bool { return m.holders[value] == "" }, func() { m.holders[value] = stream }
		send(stream, Named{value})
	default:
		holder := m.holders[value]
		a.apply = func() {
			if m.holders[value] == holder {
				delete(m.holders, value)
			}
		}
		send(holder, Unnamed{value})
	}
}

// finish ends the transaction. An accepted append must still be valid when it commits.
func (m *model) finish(a *actor) {
	if a.err != nil || m.random.IntN(5) == 0 {
		livetest.Check(m.t, a.tx.Rollback(context.Background()))
	} else {
		if !a.allowed() {
			m.violate("an append committed although its rule no longer held")
		}
		livetest.Check(m.t, a.tx.Commit(context.Background()))
		a.apply()
	}
	a.tx = nil
}

// settle waits until every append that was sent has either ended or waits for a lock, and checks the results.
func (m *model) settle() {
	for i := range m.actors {
		a := &m.actors[i]
		if a.result == nil || a.resume != nil {
			continue
		}
		for len(a.result) == 0 && !livetest.QueryValue[bool](m.t, m.pool, `SELECT pg_blocking_pids($1) <> '{}'`, a.tx.Conn().PgConn().PID()) {
		}
		if len(a.result) == 0 {
			m.waits++
			continue
		}
		a.err, a.result = <-a.result, nil
		switch {
		case errors.Is(a.err, eventstore.ErrConflict):
			m.conflicts++
		case errors.Is(a.err, eventstore.ErrTaken):
			m.refusals++
		case a.err != nil:
			m.t.Error(a.err)
		}
		if a.allowed() != (a.err == nil) {
			m.violate("an append returned %v, but the model allows it: %t", a.err, a.allowed())
		}
		if a.err != nil { // a rejected append has released its locks, so an earlier actor may no longer wait
			m.settle()
			return
		}
	}
}
