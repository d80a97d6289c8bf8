package overview

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/blocking"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// poolPatience is how long a reading waits for a connection of its pool, before it looks for locks on a spare one.
const poolPatience = 250 * time.Millisecond

// Monitor reads one store repeatedly. It remembers locks, so it recognizes a lasting one even if each reading has little
// time. The zero value is ready, and safe for concurrent use.
type Monitor struct{ observer blocking.Observer }

// Read is [Monitor.Read] for a single reading.
func Read(ctx context.Context, pool *pgxpool.Pool, schema string) (Reading, error) {
	return new(Monitor).Read(ctx, pool, schema)
}

// Read needs no write access. It uses one connection of pool at a time, and one of its own if it meets a lock or is slow.
// Its cost depends on the number of segments, blocked keys and schedules, not on that of events or finished sagas.
//
// Read does not wait for a locked table. If [Reading.HeldUp] is true, any part can be missing; see [Reading.Has].
// Otherwise a part other than the log and the consumers may time out, which is a problem of the kind [Unreadable]. Any
// other failure is returned.
func (m *Monitor) Read(ctx context.Context, pool *pgxpool.Pool, schema string) (Reading, error) {
	r, err := m.ReadParts(ctx, pool, schema)
	if len(r.Locks) > 0 || r.onlyTimedOut() && (r.Has(PartConsumers) || r.HeldUp()) {
		return r, nil
	}
	return Reading{}, err
}

// ReadParts is like [Monitor.Read], but returns an error together with the readable parts whenever a part is missing.
func (m *Monitor) ReadParts(ctx context.Context, pool *pgxpool.Pool, schema string) (Reading, error) {
	schema = cmp.Or(schema, pgsql.DefaultSchema)
	r, interrupted := m.attempt(ctx, pool, schema, false)
	if interrupted {
		r, _ = m.attempt(ctx, pool, schema, true)
	}
	r.weighSettings()
	r.diagnose()
	if len(r.unread) > 0 {
		return r, fmt.Errorf("read the status of schema %q: %w", schema, r.unread[0].err)
	}
	return r, nil
}

// attempt looks for locks, and then reads the parts. A lock that appears later interrupts the first attempt.
func (m *Monitor) attempt(ctx context.Context, pool *pgxpool.Pool, schema string, again bool) (_ Reading, interrupted bool) {
	r := reader{Reading: Reading{Schema: schema, At: time.Now().UTC()}, pool: pool, sources: &m.observer.Sources}
	var spare *blocking.Spare
	useSpare := func() {
		if spare != nil {
			return
		}
		spare, _ = m.observer.OpenSpare(ctx, pool.Config()) // without it, the pool has to do
		if spare != nil {
			r.pool = spare.Pool
		}
	}
	defer func() {
		if spare != nil {
			spare.Close()
		}
	}()
	if isExhausted(ctx, pool) {
		useSpare()
	}
	r.recordFailure("locks", r.readLocks(ctx, &m.observer))
	if r.readsWait || r.HeldUp() || again || spare != nil { // the application may have leaked its pool
		useSpare()
		r.hurried = r.readsWait && (spare == nil || !spare.Impatient)
		r.readAll(ctx)
		return r.Reading, false
	}
	interrupted = m.Guard(ctx, pool, schema, r.readAll)
	return r.Reading, interrupted
}

// Guard runs work on the store. If work is slow while a lock lasts or a standby is missing, Guard cancels it and reports true.
func (m *Monitor) Guard(ctx context.Context, pool *pgxpool.Pool, schema string, work func(context.Context)) (interrupted bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	schema = cmp.Or(schema, pgsql.DefaultSchema)
	holdsUp := func(h blocking.Hold) bool {
		return slices.ContainsFunc(h.Locks, func(l blocking.Lock) bool {
			return l.IsLasting() && (l.Schema == schema || h.Waited > 0)
		})
	}
	stop := m.observer.Watch(ctx, pool.Config(), schema, func(scene blocking.Scene, _ error) { // work meets a failing database itself
		if scene.Standbys != nil || slices.ContainsFunc(scene.Holds, holdsUp) {
			interrupted = true
			cancel()
		}
	})
	work(ctx)
	stop()
	return interrupted
}

// isExhausted reports whether all connections of pool stay in use.
func isExhausted(ctx context.Context, pool *pgxpool.Pool) bool {
	if stat := pool.Stat(); stat.AcquiredConns() < stat.MaxConns() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, poolPatience)
	defer cancel()
	conn, err := pool.Acquire(ctx)
	if err == nil {
		conn.Release()
	}
	return err != nil
}
