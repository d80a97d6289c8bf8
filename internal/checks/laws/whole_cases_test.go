package laws

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
)

func wholeOne(form wholeForm) wholeProgram {
	return wholeProgram{Projections: []wholeProjection{{Form: form, Credits: true}}}
}

func (w *wholeWorld) waitForLog(text string) {
	w.t.Helper()
	livetest.Eventually(w.t, "the log says "+text, func() bool { return strings.Contains(w.log.String(), text) })
}

func TestWholeAppendAroundTheSafeHead(t *testing.T) {
	t.Parallel()
	w := newWholeWorld(t, wholeOne(wholeView), wholeHooks{})
	w.append(w.app.Store(), wholeAppend{Events: 600, Streams: 6})
	w.interleave(wholeAppend{Events: 8, Streams: 2}, wholeAppend{Events: 2}, func() {
		w.append(w.app.Store(), wholeAppend{Events: 2})
		w.run()
		livetest.Eventually(t, "the view shows the first append", func() bool { return len(w.read(0)) == 1 })
	})
	w.settle()
}

func TestWholeAppendsOfTheLargestSize(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWholeWorld(t, wholeOne(wholeView), wholeHooks{})
	w.run()
	w.append(w.app.Store(), wholeAppend{Events: 3})
	w.settle()
	for _, gap := range []int{0, 15_000} {
		w.interleave(wholeAppend{Events: 9999, Streams: 5}, wholeAppend{Events: 10_000, gap: gap}, func() {})
		w.append(w.app.Store(), wholeAppend{Events: 1200})
		w.settle()
	}
}

func TestWholeAppendThatTakesLongerThanTheTimeout(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, stop := range []bool{false, true} {
		program := wholeOne(wholeHandler)
		program.Stop = stop
		program.Timeout = time.Second
		w := newWholeWorld(t, program, wholeHooks{handle: func(ctx context.Context, tx pgx.Tx, _ wholePart) error {
			_, err := tx.Exec(ctx, "SELECT pg_sleep(0.02)")
			return err
		}})
		w.append(w.app.Store(), wholeAppend{Events: 80})
		w.run()
		w.settle()
	}
}

// The error names the event at fault, although no transaction may end at it.
func TestWholeAppendIsLeftOutByStop(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, form := range []wholeForm{wholeHandler, wholeView} {
		program := wholeOne(form)
		program.Stop = true
		w := newWholeWorld(t, program, wholeHooks{handle: func(_ context.Context, _ pgx.Tx, part wholePart) error {
			if part.Fault != "" {
				return errors.New("the handler always fails")
			}
			return nil
		}})
		if form == wholeView {
			livetest.Exec(t, w.pool, "ALTER TABLE readmodels.parts0_v1 ADD CHECK (debits <= 40)")
		}
		w.append(w.app.Store(), wholeAppend{Events: 4})
		w.append(w.app.Store(), wholeAppend{Events: 160, Streams: 3, Fault: wholeError})
		w.run()
		livetest.Until(t, w.pool, "the projection stops at the event",
			"SELECT state = 'stopped' AND reason LIKE '%position 85%' FROM daybook.consumers WHERE consumer = 'parts0'")
		if rows := w.read(0); len(rows) != 1 {
			t.Errorf("the %s shows %v, want only the first append", form, rows)
		}
	}
}

func TestWholeAppendsInTheBacklogOfATenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	program := wholeOne(wholeHandler)
	program.Tenants = true
	program.BatchSize = 64
	w := newWholeWorld(t, program, wholeHooks{handle: func(ctx context.Context, tx pgx.Tx, _ wholePart) error {
		_, err := tx.Exec(ctx, "SELECT pg_sleep(0.002)")
		return err
	}})
	w.run()
	w.append(w.app.Store(), wholeAppend{Events: 2})
	w.settle()
	w.interleave(wholeAppend{Events: 40}, wholeAppend{Events: 40}, func() {
		for i := range 24 {
			w.append(w.app.Store(), wholeAppend{Events: []int{37, 3, 150}[i%3], Streams: 3})
		}
		w.append(w.app.Store(), wholeAppend{Events: 2, Tenant: 1})
	})
	w.settle()
	w.waitForLog("tenant has caught up")
	w.append(w.app.Store(), wholeAppend{Events: 400})
	w.waitForLog("a large append has kept all tenants waiting")
}

// Another tenant has work while the handler takes a second for the commit.
func TestWholeCommitOfASlowTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	program := wholeOne(wholeHandler)
	program.Tenants = true
	var slow sync.Once
	w := newWholeWorld(t, program, wholeHooks{handle: func(ctx context.Context, tx pgx.Tx, _ wholePart) (err error) {
		slow.Do(func() { _, err = tx.Exec(ctx, "SELECT pg_sleep(1)") })
		return err
	}})
	w.append(w.app.Store(), wholeAppend{Events: 1200, Streams: 30, Commit: wholeInApp})
	w.append(w.app.Store(), wholeAppend{Events: 2, Tenant: 1})
	w.run()
	w.settle()
}

// The throttled rebuild passes its target, and the view that it replaces, with an append that exceeds its rate.
func TestWholeAppendsAtTheSwitchAfterARebuild(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWholeWorld(t, wholeOne(wholeView), wholeHooks{})
	w.append(w.app.Store(), wholeAppend{Events: 3})
	w.run()
	w.settle()
	projections := admin.New(w.pool, "")
	livetest.Check(t, projections.Pause(t.Context(), "parts0", 1))
	livetest.Check(t, projections.Rebuild(t.Context(), "parts0"))
	livetest.Check(t, projections.Throttle(t.Context(), "parts0", 20))
	w.append(w.app.Store(), wholeAppend{Events: 400})
	livetest.Eventually(t, "the rebuild ends", func() bool {
		builds, err := projections.Show(t.Context(), "parts0")
		livetest.Check(t, err)
		return len(builds) == 1
	})
	w.read(0)
	livetest.Check(t, projections.Resume(t.Context(), "parts0", 1))
	w.settle()
}

// A process that lacks an inline view queues its events, and the next append of another process folds them.
func TestWholeAppendsInTheQueueOfAnInlineView(t *testing.T) {
	t.Parallel()
	w := newWholeWorld(t, wholeOne(wholeInline), wholeHooks{})
	w.append(w.app.Store(), wholeAppend{Events: 2})
	livetest.Exec(t, w.pool, "SELECT daybook.track_inline(); UPDATE daybook.projection_versions SET tracked = true")
	older := livetest.Store(t, w.pool, pgstore.Config{})
	for _, events := range []int{700, 260, 3} {
		w.append(older, wholeAppend{Events: events, Streams: 3})
		w.append(w.app.Store(), wholeAppend{Events: 10})
		w.read(0)
	}
	w.run()
	w.settle()
}

// After a failure, the worker uses savepoints. The constraint holds only for a whole append of an even size.
func TestWholeAppendAfterTheFailureOfAnother(t *testing.T) {
	t.Parallel()
	w := newWholeWorld(t, wholeOne(wholeView), wholeHooks{})
	livetest.Exec(t, w.pool, "ALTER TABLE readmodels.parts0_v1 ADD CHECK (debits = credits)")
	for _, events := range []int{4, 1, 2, 120, 6} {
		w.append(w.app.Store(), wholeAppend{Events: events, Streams: 2})
	}
	delete(w.sizes, "a1")
	w.run()
	w.settle()
}
