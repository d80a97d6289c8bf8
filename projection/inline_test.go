package projection

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func newInlineFixture(t *testing.T, defs ...Definition) *fixture {
	t.Helper()
	pool := pgtest.New(t)
	if err := Install(t.Context(), pool, defs...); err != nil {
		t.Fatal(err)
	}
	store := livetest.Store(t, pool, pgstore.Config{Inline: ForStore(defs...)})
	return &fixture{t, pool, store}
}

// Concurrent appends to the same rows lose no update, even if the rows do not exist yet.
func TestInlineLosesNoUpdate(t *testing.T) {
	t.Parallel()
	type total struct{ Sum, Events int64 }
	shared := View[string, total]{
		Name: "shared", Version: 1, Events: testEvents, Inline: true,
		Folds: []Fold[string, total]{OnEach(func(e Event[listed]) []string { return e.Payload.Keys },
			func(_ string, s total, e Event[listed]) total { return total{s.Sum + int64(e.Version), s.Events + 1} })},
	}
	own := counts("own")
	own.Inline = true
	w := newInlineFixture(t, shared, own)
	const writers, rounds = 8, 15
	var all sync.WaitGroup
	for n := range writers {
		all.Go(func() {
			for i := range rounds {
				keys := []string{"everybody", fmt.Sprint("round", i), "everybody"} // both orders, and one key twice
				if n%2 == 0 {
					keys[0], keys[1] = keys[1], keys[0]
				}
				_, err := w.store.Append(t.Context(),
					eventstore.To(stream(fmt.Sprint("w", n)), eventstore.AnyVersion, encode(t, listed{keys}, added{1}, other{"ignored"})...))
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	rows := rowsOf(w, shared)
	if got := rows["everybody"].Events; got != writers*rounds {
		t.Errorf("%d events for everybody, want %d", got, writers*rounds)
	}
	for i := range rounds {
		if got := rows[fmt.Sprint("round", i)].Events; got != writers {
			t.Errorf("%d events in round %d, want %d", got, i, writers)
		}
	}
	for n := range writers {
		if got := rowsOf(w, own)[fmt.Sprint("w", n)].Events; got != rounds {
			t.Errorf("writer %d has %d events, want one per round", n, got)
		}
	}
}

func TestInlineIsPartOfTheAppend(t *testing.T) {
	t.Parallel()
	v := counts("inline")
	v.Inline = true
	p := loggingProjection("inline_log")
	p.Inline = true
	w := newInlineFixture(t, v, p)
	token := w.append("s", added{1}, added{2})
	if err := w.waiter().WaitFor(t.Context(), token, v, p); err != nil { // returns without a runner
		t.Error(err)
	}
	tx, err := w.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := livetest.InTx(w.store, tx).Append(t.Context(), eventstore.To(stream("s"), eventstore.AnyVersion, encode(t, added{100})...)); err != nil {
		t.Fatal(err)
	}
	if err := tx.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(map[string]count{"s": {3, 2, 2}}, rowsOf(w, v)); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]int64{1, 2}, loggedValues(w, "inline_log")); diff != "" {
		t.Error(diff)
	}
}

func TestInlineFailureRejectsAppend(t *testing.T) {
	t.Parallel()
	v := View[string, count]{
		Name: "refusing", Version: 1, Events: testEvents, Inline: true,
		Folds: []Fold[string, count]{On(ByStream, func(count, Event[added]) count { panic(errors.New("no")) })},
	}
	w := newInlineFixture(t, v)
	_, err := w.store.Append(t.Context(), eventstore.To(stream("s"), eventstore.NoStream, encode(t, added{1})...))
	if err == nil || !strings.Contains(err.Error(), `"test.added" of stream "test-s" version 1`) || !strings.Contains(err.Error(), "panicked: no") {
		t.Errorf("Append returned %v, want the event and the panic", err)
	}
	if n := queryValue[int](w, "SELECT count(*)::int FROM daybook.events"); n != 0 {
		t.Errorf("got %d stored events, want none", n)
	}
}

func TestInlineHandlerRejectsExistingEvents(t *testing.T) {
	t.Parallel()
	v := loggingProjection("late")
	v.Inline = true
	w := newFixture(t)
	w.append("s", added{1})
	if err := Install(t.Context(), w.pool, v); err == nil || !strings.Contains(err.Error(), "remove Inline") {
		t.Errorf("Install after the first event: got %v, want advice to remove Inline", err)
	}
}

func TestSetEpochRestoresInlineTrigger(t *testing.T) {
	t.Parallel()
	w, v := newFixture(t), inlineTally(1)
	w.append("s0", added{1})
	w.install(v)
	livetest.Exec(t, w.pool, "DROP TRIGGER queue_inline ON daybook.events")
	_, err := pgstore.SetEpoch(t.Context(), w.pool, "", pgstore.EpochKeep)
	livetest.Check(t, err)
	w.withInline(v).append("s0", added{2})
	w.wantTally(1)
}
