package laws

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// openCommit is a caller's transaction that has stored the first of two appends.
type openCommit struct {
	w      *wholeWorld
	tx     pgx.Tx
	second eventstore.Write
}

func (w *wholeWorld) begin(a wholeAppend) (openCommit, error) {
	ctx := w.t.Context()
	a.Streams = 2
	writes := w.writes(a)
	tx, err := w.pool.Begin(ctx)
	if err != nil {
		return openCommit{}, err
	}
	w.t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	_, err = w.app.WithTx(tx).Append(ctx, writes[0])
	return openCommit{w, tx, writes[1]}, err
}

func (w *wholeWorld) mustBegin() openCommit {
	w.t.Helper()
	c, err := w.begin(wholeAppend{Events: 2})
	livetest.Check(w.t, err)
	return c
}

func (c openCommit) finish() {
	t := c.w.t
	t.Helper()
	_, err := c.w.app.WithTx(c.tx).Append(t.Context(), c.second)
	livetest.Check(t, err)
	livetest.Check(t, c.tx.Commit(t.Context()))
}

func TestWholeCommitInBatchesOfOne(t *testing.T) {
	t.Parallel()
	program := wholeOne(wholeView)
	program.BatchSize = 1
	w := newWholeWorld(t, program, wholeHooks{})
	w.append(w.app.Store(), wholeAppend{Events: 2, Streams: 2, Commit: wholeInApp})
	w.append(w.app.Store(), wholeAppend{Events: 9, Streams: 4, Commit: wholeInApp})
	w.run()
	w.settle()
}

func TestWholeCommitAroundTheSafeHead(t *testing.T) {
	t.Parallel()
	w := newWholeWorld(t, wholeOne(wholeView), wholeHooks{})
	w.append(w.app.Store(), wholeAppend{Events: 2})
	outer, inner := w.mustBegin(), w.mustBegin()
	outer.finish()
	w.run()
	livetest.Eventually(t, "the view shows the first append", func() bool { return len(w.read(0)) > 0 })
	inner.finish()
	w.settle()
}

// An append that is rejected or rolled back must neither join a commit nor fail it.
func TestWholeCommitWithRejectedAppends(t *testing.T) {
	t.Parallel()
	program := wholeOne(wholeView)
	program.BatchSize = 1
	w := newWholeWorld(t, program, wholeHooks{})
	writes := w.writes(wholeAppend{Events: 2, Streams: 2})
	conflict := eventstore.To(eventstore.NewStreamID("account", "other"), eventstore.Exactly(7), writes[0].Events...)
	livetest.Check(t, pgx.BeginFunc(t.Context(), w.pool, func(tx pgx.Tx) error {
		for i, write := range []eventstore.Write{conflict, conflict, writes[0], conflict, writes[1], conflict} {
			if _, err := w.app.WithTx(tx).Append(t.Context(), write); err != nil && !errors.Is(err, eventstore.ErrConflict) {
				t.Errorf("append %d: %v", i, err)
			}
		}
		return nil
	}))
	w.run()
	w.settle()
}

func TestWholeCommitWithTheAppendOfAHook(t *testing.T) {
	t.Parallel()
	program := wholeOne(wholeView)
	program.BatchSize = 1
	w := newWholeWorld(t, program, wholeHooks{})
	writes := w.writes(wholeAppend{Events: 2, Streams: 2})
	hooked := livetest.Store(t, w.pool, pgstore.Config{Inline: livetest.InlineFunc(func(ctx context.Context, tx pgx.Tx, _ []eventstore.RecordedEvent) error {
		_, err := w.app.WithTx(tx).Append(ctx, writes[1])
		return err
	})})
	_, err := hooked.Append(t.Context(), writes[0])
	livetest.Check(t, err)
	w.run()
	w.settle()
}

const heldAtGateSQL = `
SELECT EXISTS (SELECT FROM pg_locks l JOIN pg_database d ON d.oid = l.database
                WHERE d.datname = current_database() AND l.locktype = 'advisory' AND l.mode = 'ShareLock' AND NOT l.granted)`

// relay lets each transaction begin before the previous one commits, until done. If a new one is held back, the open one
// commits only if yields is set.
func (w *wholeWorld) relay(yields bool, what string, done func() bool) {
	t := w.t
	open := w.mustBegin()
	livetest.Eventually(t, what, func() bool {
		began := make(chan openCommit, 1)
		go func() {
			next, err := w.begin(wholeAppend{Events: 2})
			if err != nil {
				t.Error(err)
			}
			began <- next
		}()
		livetest.Eventually(t, "the next transaction begins, or is held back", func() bool {
			var held bool
			livetest.Check(t, w.pool.QueryRow(t.Context(), heldAtGateSQL).Scan(&held))
			return len(began) > 0 || held && yields
		})
		open.finish()
		open = <-began
		return done()
	})
	open.finish()
}

func TestWholeCommitsThatAlwaysOverlap(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWholeWorld(t, wholeOne(wholeView), wholeHooks{})
	w.run()
	for range 3 {
		shown := len(w.read(0))
		w.relay(true, "the view advances while the transactions overlap", func() bool { return len(w.read(0)) > shown })
		w.settle()
	}
}

func TestWholeCommitsThatCannotBeSeparatedAreAwaitedAndLogged(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWholeWorld(t, wholeOne(wholeView), wholeHooks{})
	w.run()
	w.relay(false, "the view says why it waits", func() bool {
		return strings.Contains(w.log.String(), "slow transactions with several appends keep overlapping")
	})
	w.settle()
}

func TestWholeCommitThatIsTooLargeIsRefused(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWholeWorld(t, wholeOne(wholeView), wholeHooks{})
	w.append(w.app.Store(), wholeAppend{Events: 20_000, Streams: 4, Commit: wholeInApp})
	writes := w.writes(wholeAppend{Events: 20_001, Streams: 3})
	err := pgx.BeginFunc(t.Context(), w.pool, func(tx pgx.Tx) error { return appendEach(t.Context(), w.app.WithTx(tx), writes) })
	if !errors.Is(err, eventstore.ErrInvalid) || !strings.Contains(err.Error(), "20001 events") || !strings.Contains(err.Error(), "several transactions") {
		t.Errorf("got %v, want an error with the number of events and the remedy", err)
	}
	delete(w.sizes, "a1")
	w.run()
	w.settle()
}

// The positions between the two appends are more than a worker ever looks ahead.
func TestWholeCommitBesideAnImport(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWholeWorld(t, wholeOne(wholeView), wholeHooks{})
	open := w.mustBegin()
	for range 5 {
		w.append(w.app.Store(), wholeAppend{Events: 5000, Streams: 5})
	}
	livetest.Exec(t, w.pool, "SELECT count(nextval('daybook.log_position')) FROM generate_series(1, 100000)")
	open.finish()
	w.run()
	w.settle()
}

// A process that lacks an inline view queues its events, and the next append of another process folds some of them.
func TestWholeCommitsInTheQueueOfAnInlineView(t *testing.T) {
	t.Parallel()
	w := newWholeWorld(t, wholeOne(wholeInline), wholeHooks{})
	w.append(w.app.Store(), wholeAppend{Events: 2})
	livetest.Exec(t, w.pool, "SELECT daybook.track_inline(); UPDATE daybook.projection_versions SET tracked = true")
	older := livetest.Store(t, w.pool, pgstore.Config{})
	livetest.Check(t, pgx.BeginFunc(t.Context(), w.pool, func(tx pgx.Tx) (err error) {
		for _, write := range w.writes(wholeAppend{Events: 700, Streams: 20}) {
			err = errors.Join(err, pgx.BeginFunc(t.Context(), tx, func(savepoint pgx.Tx) error {
				_, err := livetest.InTx(older, savepoint).Append(t.Context(), write)
				return err
			}))
		}
		return err
	}))
	w.append(w.app.Store(), wholeAppend{Events: 10})
	w.read(0)
	w.run()
	w.settle()
}

// The constraint holds only for whole appends, and the third of this commit breaks it.
func TestWholeCommitThatHasAFailureIsHeld(t *testing.T) {
	t.Parallel()
	w := newWholeWorld(t, wholeOne(wholeView), wholeHooks{})
	livetest.Exec(t, w.pool, "ALTER TABLE readmodels.parts0_v1 ADD CHECK (debits = credits)")
	livetest.Check(t, pgx.BeginFunc(t.Context(), w.pool, func(tx pgx.Tx) error {
		for _, events := range []int{4, 2, 1, 6} {
			w.append(w.app.WithTx(tx), wholeAppend{Events: events, Streams: 2})
		}
		return nil
	}))
	w.run()
	livetest.Until(t, w.pool, "the event of the third append is the dead letter", "SELECT EXISTS (SELECT FROM daybook.letters WHERE stream_id = 'account-a2.0')")
	if rows := w.read(0); len(rows) > 0 {
		t.Errorf("the view shows %v of the commit", rows)
	}
}

// A real lack of room for locks would fail the other tests on this server, so the handler raises the server's error.
func TestWholeAppendThatNeedsTooManyLocksIsHeld(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, stop := range []bool{false, true} {
		program := wholeOne(wholeHandler)
		program.Stop = stop
		w := newWholeWorld(t, program, wholeHooks{handle: func(ctx context.Context, tx pgx.Tx, _ wholePart) error {
			_, err := tx.Exec(ctx, "SELECT public.take_lock()")
			return err
		}})
		livetest.Exec(t, w.pool, `
CREATE FUNCTION public.take_lock() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF set_config('test.locks', (coalesce(nullif(current_setting('test.locks', true), ''), '0')::int + 1)::text, true)::int > 30 THEN
    RAISE 'out of shared memory' USING ERRCODE = '53200';
  END IF;
END $$`)
		for range 12 {
			w.append(w.app.Store(), wholeAppend{Events: 6, Streams: 2})
		}
		w.run()
		w.settle()
		w.append(w.app.Store(), wholeAppend{Events: 200, Streams: 3})
		livetest.Until(t, w.pool, "the projection waits with the remedy", `
SELECT EXISTS (SELECT FROM daybook.letters WHERE state = 'parked' AND errors[1] LIKE '%raise max_locks_per_transaction')
    OR EXISTS (SELECT FROM daybook.consumers WHERE state = 'stopped' AND reason LIKE '%raise max_locks_per_transaction')`)
		if rows := w.read(0); len(rows) != 12 {
			t.Errorf("the projection shows %d appends, want 12", len(rows))
		}
	}
}

// After a crash, the worker looks for a deadly event by applying one at a time. The constraint holds only for all of them.
func TestWholeAppendAfterACrashInIt(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const (
		check    = "ALTER TABLE readmodels.parts0_v1 ADD CHECK (debits = credits)"
		deferred = `
CREATE FUNCTION public.balanced() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF (SELECT sum(debits - credits) FROM parts0_v1.parts0) <> 0 THEN RAISE check_violation; END IF;
  RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER balanced AFTER INSERT ON parts0_v1.parts0 INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION public.balanced()`
	)
	for name, c := range map[string]struct {
		form              wholeForm
		stop, tenants     bool
		constraint, point string
	}{
		"view":               {form: wholeView, constraint: check, point: "fold:2"},
		"view with tenants":  {form: wholeView, tenants: true, constraint: check, point: "fold:2"},
		"handler":            {form: wholeHandler, constraint: deferred, point: "event:3"},
		"handler that stops": {form: wholeHandler, stop: true, constraint: deferred, point: "event:3"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			program := wholeOne(c.form)
			program.Stop = c.stop
			program.Tenants = c.tenants
			w := newWholeWorld(t, program, wholeHooks{})
			livetest.Exec(t, w.pool, c.constraint)
			w.append(w.app.Store(), wholeAppend{Events: 6, Streams: 3})
			for range 2 { // the second process dies under a note
				w.killAt(c.point)
			}
			w.run()
			w.settle()
			// An audit that both deaths have interrupted keeps its note, and does not run again in this build.
			livetest.Until(t, w.pool, "no note and no dead letter is left",
				"SELECT NOT EXISTS (SELECT FROM daybook.suspects WHERE consumer <> 'view audit') AND NOT EXISTS (SELECT FROM daybook.letters)")
		})
	}
}
