package projection

import (
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"unsafe"
	"weak"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func (w *fixture) wholeLog() (events []eventstore.RecordedEvent) {
	for e, err := range w.store.ReadAll(w.t.Context(), eventstore.Position{}, eventstore.Filter{}) {
		livetest.Check(w.t, err)
		events = append(events, e)
	}
	return events
}

// foldInBulk applies the log in pages of five events, and flushes after every stretch events.
func foldInBulk[K comparable, S any](w *fixture, v View[K, S], stretch int) {
	c, err := v.compile()
	livetest.Check(w.t, err)
	for events := range slices.Chunk(w.wholeLog(), stretch) {
		b := c.newBulk()
		for page := range slices.Chunk(events, 5) {
			_, err := b.Add(w.t.Context(), w.pool, page)
			livetest.Check(w.t, err)
		}
		livetest.Check(w.t, pgx.BeginFunc(w.t.Context(), w.pool, func(tx pgx.Tx) error { return b.Flush(w.t.Context(), tx) }))
	}
}

func TestBulkCopiesEveryColumnType(t *testing.T) {
	t.Parallel()
	copied, inserted := variedRows("copied"), variedRows("inserted")
	w := newFixture(t, copied, inserted)
	livetest.Check(t, w.runner(Config{}, inserted).catchUp(t.Context(), w.append("a", firstNumbers(20)...)))
	foldInBulk(w, copied, 20)
	rows := func(name string) []string {
		return livetest.QueryColumn[string](t, w.pool, "SELECT x::text FROM readmodels."+name+" x ORDER BY key")
	}
	if diff := cmp.Diff(rows("inserted"), rows("copied")); diff != "" || len(rows("copied")) != 20 {
		t.Error(diff)
	}
}

// Rows are created, deleted and created again within and across pages and flushes.
func TestBulkMatchesModel(t *testing.T) {
	t.Parallel()
	v := View[int64, []int64]{
		Name: "lists", Version: 1, Events: testEvents,
		Folds: []Fold[int64, []int64]{On(func(e Event[added]) int64 { return e.Payload.N % 17 },
			func(list []int64, e Event[added]) []int64 { return append(list, e.Payload.N) })},
		Gone: func(list []int64) bool { return len(list) == 4 },
	}
	random, want := rand.New(rand.NewPCG(1, 2)), map[int64][]int64{}
	var events []any
	for range 200 {
		n := random.Int64N(1000)
		events = append(events, added{n})
		if want[n%17] = append(want[n%17], n); len(want[n%17]) == 4 {
			delete(want, n%17)
		}
	}
	w := newFixture(t, v)
	w.append("a", events...)
	for _, stretch := range []int{13, 60, 200} {
		w.exec("DELETE FROM readmodels.lists_v1")
		foldInBulk(w, v, stretch)
		if diff := cmp.Diff(want, rowsOf(w, v)); diff != "" {
			t.Errorf("flush every %d events: %s", stretch, diff)
		}
	}
}

func TestBulkIsBoundedByRowSize(t *testing.T) {
	t.Parallel()
	large := strings.Repeat("x", bulkMemory/4)
	type state struct{ Text *string }
	v := View[int64, state]{
		Name: "large", Version: 1, Events: testEvents,
		Folds: []Fold[int64, state]{On(func(e Event[added]) int64 { return e.Payload.N }, func(state, Event[added]) state { return state{&large} })},
	}
	w := newFixture(t, v)
	w.append("a", added{1}, added{1}, added{2}, added{3}, added{4})
	c, err := v.compile()
	livetest.Check(t, err)
	b := c.newBulk()
	for i, e := range w.wholeLog() {
		if full, err := b.Add(t.Context(), w.pool, []eventstore.RecordedEvent{e}); err != nil || full != (i == 4) {
			t.Errorf("event %d: got full = %t, %v; want full only after event 4", i, full, err)
		}
	}
}

// The texts are made by the key function and the fold, so only the rows can keep them alive.
func TestBulkKeepsNoTextThatARowWasCutFrom(t *testing.T) {
	t.Parallel()
	type preview struct {
		Start string
		Words []string
		Seen  map[string]string
	}
	var texts []weak.Pointer[byte]
	cut := func() string {
		long := strings.Repeat("x", 40_000)
		texts = append(texts, weak.Make(unsafe.StringData(long)))
		return long[:80]
	}
	v := View[string, preview]{Name: "previews", Version: 1, Events: testEvents}
	v.Folds = append(v.Folds, On(func(Event[added]) string { return cut() }, func(preview, Event[added]) preview {
		return preview{cut(), []string{cut()}, map[string]string{cut(): cut()}}
	}))
	w := newFixture(t, v)
	w.append("a", added{})
	c, err := v.compile()
	livetest.Check(t, err)
	b := c.newBulk()
	_, err = b.Add(t.Context(), w.pool, w.wholeLog())
	livetest.Check(t, err)
	runtime.GC()
	for i, text := range texts {
		if text.Value() != nil {
			t.Errorf("text %d of %d is still in memory", i+1, len(texts))
		}
	}
	if b.Rows() != 1 || len(texts) < 5 {
		t.Errorf("got %d rows from %d texts, want 1 from at least 5", b.Rows(), len(texts))
	}
}
