package laws

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// wholeAppend describes one append. Its debits and credits alternate, and its middle debit has the fault.
type wholeAppend struct {
	Events, Streams int
	Tenant          int
	Fault           wholeFault
	Commit          wholeCommit
	Shares          bool // its first stream is that of other appends, if it is stored in turn
	inTurn, pauses  bool
	gap             int // the positions that rolled-back transactions take before it, if it interleaves
}

// wholeCommit says how the streams of a wholeAppend are written. Except for wholeSingle, each gets an append of its own,
// and they share the caller's transaction.
type wholeCommit string

const (
	wholeSingle wholeCommit = ""
	wholeInApp  wholeCommit = "App.WithTx"
)

// wholeWorld runs a program. It is also the oracle: after each transaction of a projection, before the worker goes on, it
// compares that projection's rows with the sizes of the appends.
type wholeWorld struct {
	eventstore.NopObserver
	wholeProgram
	t       *testing.T
	pool    *pgxpool.Pool
	app     *daybook.App
	log     livetest.LogBuffer
	tenants [2]context.Context

	mu     sync.Mutex
	sizes  map[string]wholeRow
	exempt map[string]bool // the appends that may show in part
}

// wholePauseSQL holds an append at its wholePause while the test has the lock.
const wholePauseSQL = `
CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NEW; END';
CREATE TRIGGER pause BEFORE INSERT ON daybook.events FOR EACH ROW WHEN (NEW.type = 'whole.pause') EXECUTE FUNCTION pause()`

// newWholeWorld migrates a program, but does not run it.
func newWholeWorld(t *testing.T, p wholeProgram, hooks wholeHooks) *wholeWorld {
	w := &wholeWorld{wholeProgram: p, t: t, pool: pgtest.New(t, pgtest.WithMaxConns(10)), sizes: map[string]wholeRow{}, exempt: map[string]bool{}}
	hooks.logger = w.log.Logger()
	hooks.observer = w
	var closeApp func()
	w.app, closeApp = p.newApp(w.pool, hooks)
	t.Cleanup(func() {
		closeApp()
		if t.Failed() {
			t.Log(w.log.String())
		}
	})
	livetest.Check(t, w.app.Migrate(t.Context()))
	var err error
	_, err = w.app.Open(t.Context())
	livetest.Check(t, err)
	livetest.Exec(t, w.pool, wholePauseSQL)
	for i := range w.tenants {
		w.tenants[i] = t.Context()
		if p.Tenants {
			w.tenants[i] = apptest.AddTenant(t, w.app, fmt.Sprint("tenant", i))
		}
	}
	return w
}

func (w *wholeWorld) run() {
	livetest.Start(w.t, func(ctx context.Context) error { return w.app.Run(ctx) })
}

func (w *wholeWorld) ObserveBatch(o eventstore.BatchObservation) {
	if i, err := strconv.Atoi(strings.TrimPrefix(o.Consumer, "parts")); err == nil {
		w.read(i)
	}
}

// read returns the rows that readers of a projection see, and fails the test if one is a part of an append.
func (w *wholeWorld) read(i int) map[string]wholeRow {
	var (
		key string
		row wholeRow
	)
	seen := map[string]wholeRow{}
	rows, _ := livetest.AllTenants(w.pool).Query(context.Background(), "SELECT key, sum(debits)::int, sum(credits)::int FROM readmodels."+wholeName(i)+" GROUP BY key")
	_, err := pgx.ForEachRow(rows, []any{&key, &row.Debits, &row.Credits}, func() error {
		seen[key] = row
		return nil
	})
	if err != nil {
		w.t.Errorf("read %s: %v", wholeName(i), err)
	}
	want := w.want(i)
	w.mu.Lock()
	defer w.mu.Unlock()
	for key, row := range seen {
		if row != want[key] && !w.exempt[key] && !w.t.Failed() {
			w.t.Errorf("%s shows %+v of the append %s, which has %+v", wholeName(i), row, key, want[key])
		}
	}
	return seen
}

func (w *wholeWorld) want(i int) map[string]wholeRow {
	w.mu.Lock()
	defer w.mu.Unlock()
	want := maps.Clone(w.sizes)
	if !w.Projections[i].Credits {
		for key, row := range want {
			want[key] = wholeRow{Debits: row.Debits}
		}
	}
	return want
}

// settle waits until every projection shows every append. Its limit of time applies to each change of the rows.
func (w *wholeWorld) settle() {
	for i := range w.Projections {
		for rows := w.read(i); !maps.Equal(rows, w.want(i)) && !w.t.Failed(); {
			before := rows
			livetest.Eventually(w.t, wholeName(i)+" shows further appends", func() bool {
				rows = w.read(i)
				return !maps.Equal(rows, before) || maps.Equal(rows, w.want(i)) || w.t.Failed()
			})
		}
	}
}

func (w *wholeWorld) append(to eventstore.Appender, a wholeAppend) {
	ctx, writes := w.tenants[a.Tenant], w.writes(a)
	var err error
	if _, inTx := to.(daybook.Tx); a.Commit == wholeSingle {
		_, err = to.Append(ctx, writes...)
	} else if inTx {
		err = appendEach(ctx, to, writes)
	} else {
		err = pgx.BeginFunc(ctx, w.pool, func(tx pgx.Tx) error { return appendEach(ctx, w.app.WithTx(tx), writes) })
	}
	if err != nil {
		w.t.Errorf("append %+v: %v", a, err)
	}
}

func appendEach(ctx context.Context, to eventstore.Appender, writes []eventstore.Write) error {
	for _, write := range writes {
		if _, err := to.Append(ctx, write); err != nil {
			return err
		}
	}
	return nil
}

// writes returns the events of a under the next of the names a0, a1 and so on, and tells the oracle of them.
func (w *wholeWorld) writes(a wholeAppend) []eventstore.Write {
	w.mu.Lock()
	name := fmt.Sprint("a", len(w.sizes))
	w.sizes[name] = wholeRow{Debits: (a.Events + 1) / 2, Credits: a.Events / 2}
	if w.Park && (a.Fault != "" || a.Shares) { // it may have a dead letter, or wait behind one
		w.exempt[name] = true
	}
	w.mu.Unlock()

	writes := make([]eventstore.Write, min(max(a.Streams, 1), a.Events))
	for i := range writes {
		stream := eventstore.StreamID{Category: "account", ID: fmt.Sprint(name, ".", i)}
		expected := eventstore.NoStream
		if i == 0 && a.Shares && a.inTurn {
			stream.ID, expected = "shared", eventstore.AnyVersion
		}
		if w.Tenants {
			stream = stream.InTenant(fmt.Sprint("tenant", a.Tenant))
		}
		writes[i] = eventstore.To(stream, expected)
	}
	for i := range a.Events {
		events := []any{wholeDebit{Append: name}}
		if i%2 == 1 {
			events[0] = wholeCredit{Append: name}
		} else if i == a.Events/4*2 {
			events[0] = wholeDebit{Append: name, Fault: a.Fault}
			if a.pauses {
				events = append(events, wholePause{})
			}
		}
		write := &writes[i*len(writes)/a.Events]
		for _, e := range events {
			data, err := wholeEvents.Encode(e)
			if err != nil {
				w.t.Error(err)
			}
			write.Events = append(write.Events, data)
		}
	}
	return writes
}

// interleave puts the positions of inner between those of outer, and commits outer first. meanwhile then runs while the
// safe head lies inside outer.
func (w *wholeWorld) interleave(outer, inner wholeAppend, meanwhile func()) {
	t, ctx := w.t, w.t.Context()
	gate, err := w.pool.Begin(ctx)
	livetest.Check(t, err)
	var paused sync.WaitGroup
	defer paused.Wait()
	defer gate.Rollback(ctx)
	livetest.Exec(t, gate, "SELECT pg_advisory_xact_lock(1)")
	outer.pauses = true
	paused.Go(func() {
		err := pgx.BeginFunc(ctx, w.pool, func(tx pgx.Tx) error {
			w.append(w.app.WithTx(tx), outer)
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	})
	livetest.Until(t, w.pool, "the append pauses", `
SELECT EXISTS (SELECT FROM pg_locks l JOIN pg_database d ON d.oid = l.database
                WHERE d.datname = current_database() AND l.locktype = 'advisory' AND l.objid = 1 AND NOT l.granted)`)
	livetest.Exec(t, w.pool, "SELECT nextval('daybook.log_position') FROM generate_series(1, $1::int)", inner.gap)
	livetest.Check(t, pgx.BeginFunc(ctx, w.pool, func(tx pgx.Tx) error {
		w.append(w.app.WithTx(tx), inner)
		if err := gate.Commit(ctx); err != nil {
			return err
		}
		paused.Wait()
		meanwhile()
		return nil
	}))
}
