package window_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/window"
)

const correctedRows, correctedMessages = "0=6/corrected 10=5 20=3 30=1", "0=5 0=6/corrected 10=5 20=3 30=1"

func correcting(after func(context.Context) error) *window.View[int] {
	cfg := publishing("clicks", after)
	cfg.Lateness = 10 * time.Second
	return window.New(cfg)
}

func runUntilKilled(ctx context.Context, w livetest.Worker) error {
	reach := livetest.SignalAt(w.At)
	v := correcting(func(context.Context) error {
		reach("enqueued")
		return nil
	})
	r, err := projector.NewRunner(w.Pool, w.Store.Log(), projection.Config{Lease: w.Lease, BatchSize: w.BatchSize}, v)
	if err != nil {
		return err
	}
	return r.Run(ctx)
}

func TestOnFireSurvivesKill(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := correcting(nil)
	w := newFixture(t, v)
	w.append("a", clicksAt(knownTimes...)...)
	token := w.flush(v)
	for _, at := range []string{"enqueued:2:kill", "enqueued:4:kill"} { // in the correction, then in the flush
		child := livetest.Spawn(t, livetest.Child{DB: w.pool, At: at, Options: "500ms 2"})
		child.WaitForLine("at enqueued")
		child.Wait()
	}
	w.start(projection.Config{}, v)
	expect(t, "rows", rowsOf(w, v, token), correctedRows)
	expect(t, "messages", w.messages("clicks"), correctedMessages)
}

func TestOnFireIsRetried(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var calls atomic.Int64
	v := correcting(func(ctx context.Context) error {
		switch calls.Add(1) {
		case 1:
			return errors.New("try again")
		case 4:
			panic("try again")
		case 7:
			projection.Queue(ctx, "SELECT 1/0")
		}
		return nil
	})
	w := newFixture(t, v)
	w.append("a", clicksAt(knownTimes...)...)
	token := w.flush(v)
	w.start(projection.Config{}, v)
	expect(t, "rows", rowsOf(w, v, token), correctedRows)
	expect(t, "messages", w.messages("clicks"), correctedMessages)
	expect(t, "reached all failures", calls.Load() > 7, true)
}

func TestFailingOnFireStopsUntilFixed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	broken, fixed := correcting(func(context.Context) error { return errors.New("no recipient") }), correcting(nil)
	w := newFixture(t, broken)
	w.append("a", clicksAt(knownTimes...)...)
	token := w.flush(broken)
	err := w.runner(projection.Config{Attempts: 1}, broken).catchUp(w.ctx, token)
	if _, ok := errors.AsType[*projection.StoppedError](err); !ok || !strings.Contains(err.Error(), "no recipient") {
		t.Fatalf("got %v, want a StoppedError with the cause", err)
	}
	expect(t, "messages while stopped", w.messages("clicks"), "")
	w.start(projection.Config{}, fixed)
	livetest.Eventually(t, "all windows fire", func() bool { return w.messages("clicks") == correctedMessages })
}

// openWindows gives each of n keys one open window. It returns the messages of their firing.
func (w *fixture) openWindows(n int) string {
	var clicks []click
	var want []string
	for i := range n {
		key := fmt.Sprintf("%04d:", i)
		clicks, want = append(clicks, click{Key: key, Second: 1}), append(want, key+"0=1")
	}
	for part := range slices.Chunk(clicks, 500) {
		w.append("a", part...)
	}
	return strings.Join(want, " ")
}

func TestOnFireForMoreWindowsThanOnePage(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := correcting(nil)
	w := newFixture(t, v)
	want := w.openWindows(1005)
	livetest.Check(t, w.runner(projection.Config{Timeout: livetest.Timeout, BatchSize: 2000}, v).catchUp(w.ctx, w.flush(v)))
	expect(t, "messages", w.messages("clicks"), want)
}

// fireSome closes 1,005 windows with one event, and lets OnFire fail after 1,002 of them. It returns all their messages.
func fireSome(t *testing.T) (w *fixture, token eventstore.Token, want string) {
	var calls atomic.Int64
	v := correcting(func(context.Context) error {
		if calls.Add(1) > 1002 {
			return errors.New("no recipient")
		}
		return nil
	})
	w = newFixture(t, v)
	want = w.openWindows(1005)
	runner := w.runner(projection.Config{Attempts: 1, Timeout: livetest.Timeout}, v)
	livetest.Check(t, runner.catchUp(w.ctx, w.append("b", click{Second: 12})))
	token = w.append("b", click{Second: 15})
	if _, ok := errors.AsType[*projection.StoppedError](runner.catchUp(w.ctx, token)); !ok {
		t.Fatal("the projection has not stopped")
	}
	sent := len(strings.Fields(w.messages("clicks")))
	if sent == 0 || sent > 1002 {
		t.Fatalf("%d messages are committed, want those of the transactions before the failure", sent)
	}
	expect(t, "final rows", livetest.QueryValue[int](t, w.pool, "SELECT count(*) FROM readmodels.clicks WHERE window_status = 'final'"), sent)
	return w, token, want
}

func TestManyWindowsFireInSeveralTransactions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, _, want := fireSome(t)
	w.start(projection.Config{}, correcting(nil))
	livetest.Until(t, w.pool, "the event is applied", "SELECT value = 2 FROM readmodels.clicks WHERE key = ''")
	expect(t, "messages", w.messages("clicks"), want)
}

func TestSwitchDuringAFiringRepeatsNoCallback(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, token, want := fireSome(t)
	cfg := publishing("clicks", nil)
	cfg.Version = 2
	v2 := window.New(cfg)
	livetest.Check(t, projector.Install(w.ctx, w.pool, v2))
	w.start(projection.Config{}, v2)
	livetest.Until(t, w.pool, "the switch", "SELECT role = 'active' FROM daybook.projection_versions WHERE version = 2")
	expect(t, "rows", rowsOf(w, v2, token), "10=2/open")
	expect(t, "messages", w.messages("clicks"), want)
}

func TestOnFireOnceAcrossVersions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	cfg := publishing("clicks", nil)
	v1 := window.New(cfg)
	cfg.Version, cfg.ManualSwitch = 2, true
	v2 := window.New(cfg)
	w := newFixture(t, v1)
	ops := admin.New(w.pool, "daybook").As("test", "test")
	var want []string
	// appendUntil fires windows all through a change of versions.
	appendUntil := func(sql string) {
		livetest.Eventually(t, sql, func() bool {
			start := int64(10 * len(want))
			w.append(fmt.Sprint(len(want)%5), clicksAt(start, start+6)...)
			want = append(want, fmt.Sprintf("%d=2", start))
			return len(want) > 3 && livetest.QueryValue[bool](t, w.pool, sql)
		})
	}
	w.start(projection.Config{}, v1)
	appendUntil("SELECT count(*) > 0 FROM daybook.outbox")
	livetest.Check(t, ops.Rebuild(w.ctx, "clicks"))
	appendUntil("SELECT count(*) = 1 FROM daybook.projection_versions")

	livetest.Check(t, projector.Install(w.ctx, w.pool, v2))
	w.start(projection.Config{}, v2)
	appendUntil("SELECT count(*) > 0 FROM clicks_v2.clicks")
	livetest.Check(t, ops.Switch(w.ctx, "clicks", 2))
	appendUntil("SELECT role = 'active' FROM daybook.projection_versions WHERE version = 2")
	appendUntil(fmt.Sprint("SELECT count(*) > ", len(want), " FROM daybook.outbox"))
	livetest.Check(t, ops.Rollback(w.ctx, "clicks"))
	appendUntil("SELECT role = 'active' FROM daybook.projection_versions WHERE version = 1")

	expect(t, "rows", rowsOf(w, v1, w.flush(v1)), strings.Join(want, " "))
	expect(t, "messages", w.messages("clicks"), strings.Join(want, " "))
}
