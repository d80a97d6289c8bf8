package failover

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

type (
	// step is the command. Its Number is unique.
	step struct{ Number int64 }
	// stepped records the state on which its command was decided.
	stepped struct{ Number, Previous int64 }
	// walk is the state of the aggregate, and a row of the view. Faults counts the events that were repeated, came out of
	// order, or were decided on a wrong state.
	walk struct{ Last, Steps, Faults int64 }
)

func (w walk) evolve(e stepped) walk {
	if e.Previous != w.Last || e.Number <= w.Last {
		w.Faults++
	}
	w.Last, w.Steps = e.Number, w.Steps+1
	return w
}

var (
	walkEvents = eventstore.NewCatalog(eventstore.TypeOf[stepped]("walk.stepped"))
	walks      = projection.View[string, walk]{Name: "walks", Version: 1, Events: walkEvents, Folds: []projection.Fold[string, walk]{
		projection.On(projection.ByStream, func(w walk, e projection.Event[stepped]) walk { return w.evolve(e.Payload) }),
	}}
)

// busyApp is an App under a steady stream of commands without keys. Only under such a load does the view pause between
// batches, and do loads share round trips. Some callers send in their own transactions of database/sql.
type busyApp struct {
	*cluster
	app                *daybook.App
	db                 *sql.DB
	stopCallers        func()
	sent, acknowledged atomic.Int64
	committed          atomic.Int64 // the acknowledged commands that ran in a caller's transaction
}

func newBusyApp(t *testing.T) *busyApp {
	const callers, stepsPerWalk = 32, 10
	b := &busyApp{cluster: newCluster(t)}
	b.app = daybook.New(b.pool, daybook.Config{Logger: slog.New(slog.DiscardHandler), Projections: projection.Config{Lease: lease}})
	t.Cleanup(b.app.Close)
	b.db = stdlib.OpenDB(*b.pool.Config().ConnConfig)
	t.Cleanup(func() { check(t, b.db.Close()) })
	daybook.Command(b.app, "walk.step", daybook.Aggregate(b.app, aggregate.Define("walk", walk.evolve, walkEvents)),
		func(c step, w walk) ([]stepped, error) { return []stepped{{c.Number, w.Last}}, nil })
	b.app.Project(walks)
	check(t, b.app.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return b.app.Run(ctx) })

	// The last commands must finish, so sending is not their context.
	sending, stop := context.WithTimeout(t.Context(), 5*time.Minute)
	var running sync.WaitGroup
	b.stopCallers = func() { stop(); running.Wait() }
	t.Cleanup(b.stopCallers)
	for caller := range callers {
		send := b.send
		if caller%8 == 0 {
			send = b.sendInTx
		}
		running.Go(func() {
			var delay backoff.Exponential
			for i := 0; sending.Err() == nil; i++ {
				if err := send(fmt.Sprint(caller, "-", i/stepsPerWalk), step{b.sent.Add(1)}); err != nil {
					delay.Sleep(sending)
					continue
				}
				delay.Reset()
				b.acknowledged.Add(1)
			}
		})
	}
	return b
}

func (b *busyApp) send(id string, command step) error {
	_, err := b.app.Send(b.t.Context(), id, command)
	return err
}

func (b *busyApp) sendInTx(id string, command step) error {
	tx, err := b.db.BeginTx(b.t.Context(), nil)
	if err != nil {
		return err
	}
	if _, err := b.app.WithSQLTx(tx).Send(b.t.Context(), id, command); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	if err = tx.Commit(); err == nil {
		b.committed.Add(1)
	}
	return err
}

// advance waits until more commands of both kinds have succeeded and the view has applied more events.
func (b *busyApp) advance() {
	b.t.Helper()
	want, wantInTx := b.acknowledged.Load()+300, b.committed.Load()+10
	livetest.Eventually(b.t, "more commands to succeed", func() bool { return b.acknowledged.Load() >= want && b.committed.Load() >= wantInTx })
	head := b.exec(b.primary.Load(), "SELECT max(position) FROM daybook.events")
	b.await(b.primary.Load(), "floor >= "+head+" FROM daybook.segments WHERE consumer = 'walks'")
}

// finish stops the callers, compares the view with the log, and returns the number of events.
func (b *busyApp) finish() (events int64) {
	b.t.Helper()
	b.stopCallers()
	ctx, cancel := context.WithTimeout(b.t.Context(), timeout)
	defer cancel()
	check(b.t, b.app.WaitIdle(ctx))
	var faults, different int64
	check(b.t, b.pool.QueryRow(ctx, `
SELECT sum(s.version)::bigint, sum(w.faults)::bigint, count(*) FILTER (WHERE s.version <> coalesce(w.steps, 0) OR s.version IS NULL)
  FROM daybook.streams s FULL JOIN readmodels.walks_v1 w ON s.stream_id = 'walk-' || w.key`).Scan(&events, &faults, &different))
	if faults > 0 || different > 0 {
		b.t.Errorf("got %d faulty events and %d rows that differ from their streams, want none", faults, different)
	}
	return events
}

func TestBusyAppSurvivesLostConnections(t *testing.T) {
	b := newBusyApp(t)
	for range 5 {
		b.advance()
		b.exec(b.primary.Load(), "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()")
	}
	b.advance()
	if events, least, most := b.finish(), b.acknowledged.Load(), b.sent.Load(); events < least || events > most {
		t.Errorf("got %d events, want %d to %d", events, least, most)
	}
}

func TestBusyAppSurvivesFailoverWithLostCommits(t *testing.T) {
	b := newBusyApp(t)
	standby := b.standby(nil)
	b.advance()
	b.disconnect(standby)
	b.advance()
	b.promote(standby)
	b.advance()
	if events, acknowledged := b.finish(), b.acknowledged.Load(); events >= acknowledged {
		t.Errorf("got %d events of %d successful commands, want some lost in the failover", events, acknowledged)
	}
}
