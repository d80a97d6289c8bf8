package window_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/transfer"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

// importClicks imports each click into a stream of its own.
func (w *fixture) importClicks(clicks ...click) {
	w.t.Helper()
	_, err := w.store.Import(w.ctx, func(yield func(eventstore.RecordedEvent, error) bool) {
		for _, c := range clicks {
			data, err := clickEvents.Encode(c)
			data.ID = uuid.New()
			stream := eventstore.NewStreamID("page", data.ID.String())
			if !yield(eventstore.RecordedEvent{EventData: data, Stream: stream, Version: 1, RecordedAt: time.Unix(c.Second, 0)}, err) {
				return
			}
		}
	}, pgstore.ImportConfig{})
	livetest.Check(w.t, err)
}

func TestImportFiresOnlyWindowsWithLiveEvents(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	at := func(key string, second int64) click { return click{Key: key, Second: second} }
	cfg := publishing("clicks", nil)
	cfg.Lateness = 20 * time.Second
	for _, batchSize := range []int{1, 3, 100} {
		view := window.New(cfg)
		w := newFixture(t, view)
		w.append("a", at("live", 1), at("mixed", 2))
		w.importClicks(at("old", 3), at("mixed", 4), at("joined", 5))
		w.append("a", at("joined", 6))
		w.importClicks(at("old", 11), at("old", 21), at("old", 7), at("old", 26), at("old", 31))
		token := w.append("a", at("live", 46)) // closes the two windows that were open at the end of the import
		livetest.Check(t, w.runner(projection.Config{BatchSize: batchSize}, view).catchUp(w.ctx, token))
		expect(t, "messages", w.messages("clicks"), "joined0=2 live0=1 mixed0=2 old20=2 old30=1")
		expect(t, "rows", describeAll(t, view.Range(w.ctx, w.pool, "old", time.Time{}, time.Time{})), "old0=2/corrected old10=1 old20=2 old30=1")
	}
}

func TestImportFiresASessionWithLiveEvents(t *testing.T) {
	t.Parallel()
	at := func(key string, second int64) click { return click{Key: key, Second: second} }
	cfg := publishing("clicks", nil)
	cfg.Windows = window.Sessions(10 * time.Second)
	cfg.MaxDelay = 30 * time.Second
	view := window.New(cfg)
	w := newFixture(t, view)
	w.importClicks(at("mixed", 1), at("old", 2))
	w.append("a", at("mixed", 15))
	w.importClicks(at("mixed", 8), at("old", 9), at("old", 100)) // the first joins the two sessions
	token := w.append("a", at("live", 101))
	livetest.Check(t, w.runner(projection.Config{BatchSize: 1}, view).catchUp(w.ctx, token))
	expect(t, "messages", w.messages("clicks"), "mixed1=3")
}

func manyClicks(prefix string, n int, second int64) (clicks []click) {
	for i := range n {
		clicks = append(clicks, click{Key: fmt.Sprint(prefix, i, "@"), Second: second})
	}
	return clicks
}

// fireSomeByImport closes 1,005 live windows with an imported event, and lets OnFire fail after 1,002 of them. It
// returns all their messages. The events that it leaves unapplied are at the given second.
func fireSomeByImport(t *testing.T, declare func(after func(context.Context) error) window.Config[int], second int64) (w *fixture, want string) {
	var calls atomic.Int64
	failing := window.New(declare(func(context.Context) error {
		if calls.Add(1) > 1002 {
			return errors.New("no recipient")
		}
		return nil
	}))
	w = newFixture(t, failing)
	w.ctx = t.Context()
	want = w.openWindows(1005)
	w.importClicks(click{Key: "0000:old", Second: 2}, click{Key: "old", Second: 2}) // in the first page, and in the last
	runner := w.runner(projection.Config{Attempts: 1, Timeout: livetest.Timeout}, failing)
	livetest.Check(t, runner.catchUp(w.ctx, w.append("b", click{Key: "next", Second: 12})))

	w.importClicks(click{Key: "closing", Second: second}, click{Key: "closing", Second: second})
	token := w.append("b", click{Key: "next", Second: second})
	if _, ok := errors.AsType[*projection.StoppedError](runner.catchUp(w.ctx, token)); !ok {
		t.Fatal("the projection has not stopped")
	}
	if sent := len(strings.Fields(w.messages("clicks"))); sent == 0 || sent > 1002 {
		t.Fatalf("%d messages are committed, want those of the transactions before the failure", sent)
	}
	return w, want
}

func publishingClicks(after func(context.Context) error) window.Config[int] {
	return publishing("clicks", after)
}

func TestImportedEventFiresManyWindowsInSeveralTransactions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, want := fireSomeByImport(t, publishingClicks, 16)
	w.start(projection.Config{}, window.New(publishingClicks(nil)))
	livetest.Until(t, w.pool, "the events are applied", "SELECT value = 2 FROM readmodels.clicks WHERE key = 'next'")
	expect(t, "messages", w.messages("clicks"), want)
	expect(t, "final rows", livetest.QueryValue[int](t, w.pool, "SELECT count(*) FROM readmodels.clicks WHERE window_status = 'final'"), 1007)
	expect(t, "closing events", livetest.QueryValue[int](t, w.pool, "SELECT value FROM readmodels.clicks WHERE key = 'closing'"), 2)
}

func TestImportedEventFiresManySessionsInSeveralTransactions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	sessions := func(after func(context.Context) error) window.Config[int] {
		cfg := publishingClicks(after)
		cfg.Windows = window.Sessions(10 * time.Second)
		return cfg
	}
	w, want := fireSomeByImport(t, sessions, 18)
	w.start(projection.Config{}, window.New(sessions(nil)))
	livetest.Until(t, w.pool, "the events are applied", "SELECT value = 2 FROM readmodels.clicks WHERE key = 'next'")
	expect(t, "messages", w.messages("clicks"), strings.ReplaceAll(want, ":0=", ":1=")) // a session starts at its first event
	expect(t, "final rows", livetest.QueryValue[int](t, w.pool, "SELECT count(*) FROM readmodels.clicks WHERE window_status = 'final'"), 1007)
}

func TestSwitchDuringAFiringByAnImportRepeatsNoCallback(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, want := fireSomeByImport(t, publishingClicks, 16)
	cfg := publishingClicks(nil)
	cfg.Version = 2
	v2 := window.New(cfg)
	livetest.Check(t, projector.Install(w.ctx, w.pool, v2))
	w.start(projection.Config{}, v2)
	livetest.Until(t, w.pool, "the switch", "SELECT role = 'active' FROM daybook.projection_versions WHERE version = 2")
	livetest.Until(t, w.pool, "the events are applied", "SELECT value = 2 FROM readmodels.clicks WHERE key = 'next'")
	expect(t, "messages", w.messages("clicks"), want)
}

// Only the first part of a batch can commit early, so the consumer must split a batch whose later part is too large.
func TestImportedEventBehindAnAppendedOneFiresManyWindows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	cfg := publishingClicks(nil)
	enqueue := cfg.OnFire
	cfg.OnFire = func(ctx context.Context, tx pgx.Tx, r window.Row[int]) error {
		var calls int // in this transaction
		const count = "SELECT set_config('test.calls', (coalesce(nullif(current_setting('test.calls', true), ''), '0')::int + 1)::text, true)::int"
		if err := tx.QueryRow(ctx, count).Scan(&calls); err != nil {
			return err
		}
		if calls > 1002 {
			return context.DeadlineExceeded
		}
		return enqueue(ctx, tx, r)
	}
	view := window.New(cfg)
	w := newFixture(t, view)
	w.ctx = t.Context()
	want := w.openWindows(1005)
	runner := w.runner(projection.Config{Timeout: livetest.Timeout}, view)
	livetest.Check(t, runner.catchUp(w.ctx, w.append("b", click{Key: "next", Second: 12})))

	w.append("b", click{Key: "next", Second: 12})
	w.importClicks(click{Key: "closing", Second: 16}, click{Key: "closing", Second: 16})
	livetest.Check(t, runner.catchUp(w.ctx, w.append("b", click{Key: "next", Second: 16})))
	expect(t, "messages", w.messages("clicks"), want)
	expect(t, "appended events", livetest.QueryValue[int](t, w.pool, "SELECT value FROM readmodels.clicks WHERE key = 'next'"), 3)
}

func TestImportTellsManyWindowsApart(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := window.New(publishing("clicks", nil))
	w := newFixture(t, view)
	w.ctx = t.Context() // the fixture's deadline is too short for this many windows on a slow machine
	runner := w.runner(projection.Config{BatchSize: 2000}, view)
	closeAt := func(second int64) {
		w.importClicks(click{Key: "old", Second: second}, click{Key: "old", Second: second})
		livetest.Check(t, runner.catchUp(w.ctx, w.append("a", click{Key: "next", Second: second})))
	}
	w.append("a", click{Key: "plumless", Second: 1}, click{Key: "old0@", Second: 1})
	w.importClicks(click{Key: "buckeroo", Second: 2}) // has the CRC-32 of "plumless"
	w.importClicks(manyClicks("old", 10_100, 2)...)
	livetest.Check(t, runner.catchUp(w.ctx, w.append("a", click{Key: "later", Second: 3})))
	if size := livetest.QueryValue[int](t, w.pool, "SELECT length(state::text) FROM clicks_v1._clock"); size > 1000 {
		t.Errorf("with three live windows, the clock has %d bytes", size)
	}
	closeAt(16)
	expect(t, "messages", w.messages("clicks"), "later0=1 old0@0=2 plumless0=1")

	w.importClicks(manyClicks("old", 1100, 17)...)
	w.append("a", manyClicks("live", 2500, 18)...)
	closeAt(26)
	expect(t, "live windows", strings.Count(w.messages("clicks"), "live"), 2500)
	expect(t, "imported windows", strings.Count(w.messages("clicks"), "old"), 1)
}

func TestTransferKeepsLateEventsLate(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := window.New(frozen(counting("clicks")))
	database := func(w *fixture) transfer.Database {
		return transfer.Database{Pool: w.pool, Store: w.store, Schema: "daybook", Progress: func(string, int64, int64) {}}
	}
	rows := func(w *fixture) string {
		token := w.flush(view)
		livetest.Check(t, w.runner(projection.Config{}, view).catchUp(w.ctx, token))
		return rowsOf(w, view, token)
	}
	source := newFixture(t, view)
	source.store = livetest.Store(t, source.pool, pgstore.Config{Clock: func() time.Time { return time.Now().Add(-24 * time.Hour) }})
	source.append("a", clicksAt(1, 2, 500, 501, 3)...) // the last is late
	source.importClicks(clicksAt(14)...)               // and so is this one
	var file bytes.Buffer
	_, err := database(source).Export(source.ctx, &file)
	livetest.Check(t, err)
	const want = "0=2 500=2"
	expect(t, "the source", rows(source), want)

	for _, runSagas := range []bool{false, true} {
		target := newFixture(t, view)
		_, err = database(target).Import(target.ctx, bytes.NewReader(file.Bytes()), transfer.ImportOptions{RunSagas: runSagas})
		livetest.Check(t, err)
		expect(t, fmt.Sprint("with effects: ", runSagas), rows(target), want)
	}
}
