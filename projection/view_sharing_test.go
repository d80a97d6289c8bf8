package projection

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

var sharingSeed = flag.Uint64("sharing.seed", 0, "seed of the events in the tests of shared rows; 0 picks one")

// tracedRow shows every event that was folded into it. It has a field of each kind that refers to other memory.
type tracedRow struct {
	Events int64
	Last   *int64
	List   []int64
	Seen   map[string]int64
	Bytes  []byte
	Label  inlineText
}

// inlineText keeps decoded text in its own memory, so a copy of it changes if the original is decoded into again.
type inlineText struct {
	space [8]byte
	text  []byte
}

func (t inlineText) MarshalText() ([]byte, error) { return t.text, nil }
func (t inlineText) Equal(u inlineText) bool      { return string(t.text) == string(u.text) }

func (t *inlineText) UnmarshalText(text []byte) error {
	t.text = append(t.space[:0], text...)
	return nil
}

// with changes no memory of r, so the model shares nothing by accident.
func (r tracedRow) with(key string, n int64) tracedRow {
	seen := map[string]int64{fmt.Sprint(n): r.Events}
	maps.Copy(seen, r.Seen)
	return tracedRow{r.Events + 1, &n, append(slices.Clip(r.List), n), seen, append(slices.Clip(r.Bytes), byte(n)), inlineText{text: []byte(key)}}
}

// scribble overwrites the memory that r refers to, as its owner may.
func (r tracedRow) scribble() {
	*r.Last = -1
	clear(r.List)
	clear(r.Seen)
	clear(r.Bytes)
}

const tracedKeys, tracedLife = 12, 7

func tracedKey(n int64) string { return fmt.Sprint("k", n%tracedKeys) }

// tracedView deletes a row after tracedLife events. Its fold of removed panics.
func tracedView() View[string, tracedRow] {
	return View[string, tracedRow]{
		Name: "traced", Version: 1, Events: testEvents,
		Gone: func(r tracedRow) bool { return r.Events == tracedLife },
		Folds: []Fold[string, tracedRow]{
			On(func(e Event[added]) string { return tracedKey(e.Payload.N) },
				func(r tracedRow, e Event[added]) tracedRow { return r.with(tracedKey(e.Payload.N), e.Payload.N) }),
			OnEach(func(e Event[listed]) []string { return e.Payload.Keys },
				func(key string, r tracedRow, e Event[listed]) tracedRow {
					clear(e.Payload.Keys) // the keys of the other rows must not depend on this slice
					return r.with(key, int64(len(e.Payload.Keys)))
				}),
			On(func(e Event[removed]) string { return tracedKey(e.Payload.N) }, func(tracedRow, Event[removed]) tracedRow { panic("removed") }),
		},
	}
}

// tracedHistory returns at least n random events, and the rows that they produce. Every key has a row.
func tracedHistory(t *testing.T, n int) (events []any, rows map[string]tracedRow) {
	seed := *sharingSeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("replay with -sharing.seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	rows = map[string]tracedRow{}
	fold := func(key string, n int64) {
		if rows[key] = rows[key].with(key, n); rows[key].Events == tracedLife {
			delete(rows, key)
		}
	}
	for range n {
		if random.IntN(3) > 0 {
			n := random.Int64N(1000)
			events = append(events, added{n})
			fold(tracedKey(n), n)
			continue
		}
		keys := make([]string, 2+random.IntN(4))
		for i := range keys {
			keys[i] = tracedKey(random.Int64N(tracedKeys))
		}
		events = append(events, listed{keys})
		for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
			fold(key, int64(len(keys)))
		}
	}
	for n := range int64(tracedKeys) {
		if _, ok := rows[tracedKey(n)]; !ok {
			events = append(events, added{n})
			fold(tracedKey(n), n)
		}
	}
	return events, rows
}

func wantTraced(t *testing.T, what string, got, want map[string]tracedRow) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("%s: -want +got:\n%s", what, diff)
	}
}

func TestReplayedEventsShareNoRow(t *testing.T) {
	t.Parallel()
	replay := func(events []any) (map[string]tracedRow, error) {
		return tracedView().Replay(func(yield func(eventstore.RecordedEvent, error) bool) {
			for _, data := range encode(t, events...) {
				if !yield(eventstore.RecordedEvent{EventData: data, Stream: stream("a")}, nil) {
					return
				}
			}
		})
	}
	events, want := tracedHistory(t, replayChunk+30)
	got, err := replay(events)
	livetest.Check(t, err)
	wantTraced(t, "two chunks", got, want)

	want, err = replay(events[:replayChunk])
	livetest.Check(t, err)
	got, err = replay(append(events, removed{}))
	if err == nil {
		t.Fatal("the fold's panic is not reported")
	}
	wantTraced(t, "the rows before the chunk that failed", got, want)
}

func TestBatchesShareNoRow(t *testing.T) {
	t.Parallel()
	v := tracedView()
	events, want := tracedHistory(t, 80)
	w := newFixture(t, v)
	w.append("a", events...)
	c, err := v.compile()
	livetest.Check(t, err)
	ctx, log := t.Context(), w.wholeLog()

	apply := func(events []eventstore.RecordedEvent) error {
		p, err := c.Plan(ctx, events)
		livetest.Check(t, err)
		first, last := &pgx.Batch{}, &pgx.Batch{}
		p.Load(first)
		livetest.Check(t, w.pool.SendBatch(ctx, first).Close())
		if err := p.Apply(ctx, nil, last); err != nil {
			return err
		}
		return w.pool.SendBatch(ctx, last).Close()
	}
	failing := eventstore.RecordedEvent{EventData: encode(t, removed{})[0], Stream: stream("a")}
	for batch := range slices.Chunk(log, 17) {
		if apply(append(batch, failing)) == nil {
			t.Fatal("the fold's panic is not reported")
		}
		livetest.Check(t, apply(batch))
	}
	wantTraced(t, "batches that are repeated after a panic", rowsOf(w, v), want)

	w.exec("DELETE FROM readmodels.traced_v1")
	foldInBulk(w, v, 35)
	wantTraced(t, "bulk", rowsOf(w, v), want)

	w.exec("UPDATE readmodels.traced_v1 SET events = 100 WHERE key = 'k3'")
	sample := c.subject().NewSample()
	livetest.Check(t, pgx.BeginFunc(ctx, w.pool, func(tx pgx.Tx) error { return sample.Load(ctx, tx, log) }))
	part := checksOf(w, v).worker.NewPart(0, ^uint64(0), verifyMemory)
	for page := range slices.Chunk(log, 9) {
		livetest.Check(t, sample.Fold(page))
		livetest.Check(t, part.Fold(page, true))
	}
	var different []string
	for _, row := range sample.Compare() {
		if row.Different {
			different = append(different, row.Key)
		}
	}
	if !slices.Equal(different, []string{"k3"}) {
		t.Errorf("the sample finds differences in %q, want only k3", different)
	}

	if part.Fold(append(log[:9:9], failing), true) == nil {
		t.Fatal("the fold's panic is not reported")
	}
	for part.Len() > 0 {
		b := &pgx.Batch{}
		livetest.Check(t, part.Take(5).Write(b))
		livetest.Check(t, w.pool.SendBatch(ctx, b).Close())
	}
	wantTraced(t, "a repair", rowsOf(w, v), want)
}

// Each reader overwrites its rows when it has checked them, so a row that two readers share is wrong for the second.
func TestReadersAndWatchersShareNoRow(t *testing.T) {
	t.Parallel()
	v := tracedView()
	events, want := tracedHistory(t, 40)
	w := newFixture(t, v)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	livetest.Check(t, w.runner(Config{}, v).catchUp(ctx, w.append("a", events...)))

	check := func(what string, got map[string]tracedRow) {
		t.Helper()
		wantTraced(t, what, got, want)
		for _, row := range got {
			row.scribble()
		}
	}
	for range 2 {
		check("All", rowsOf(w, v))
		page, err := v.Find(ctx, w.pool, Query{})
		livetest.Check(t, err)
		found, got := map[string]tracedRow{}, map[string]tracedRow{}
		for _, row := range page.Rows {
			found[row.Key] = row.State
			got[row.Key], err = v.Get(ctx, w.pool, row.Key)
			livetest.Check(t, err)
		}
		check("Find", found)
		check("Get", got)
	}

	// The loops share one sequence, and start at once.
	states := v.Watch(ctx, w.pool, "k0")
	loops := make([]watched[tracedRow], 3)
	firsts := make([]tracedRow, len(loops))
	var started sync.WaitGroup
	for i := range loops {
		next, stop := iter.Pull2(states)
		defer stop()
		loops[i] = watched[tracedRow]{t, next, stop}
		started.Go(func() { firsts[i], _, _ = next() })
	}
	started.Wait()
	for _, first := range firsts {
		if diff := cmp.Diff(want["k0"], first); diff != "" {
			t.Fatalf("the first state of a watcher: -want +got:\n%s", diff)
		}
		first.scribble()
	}
	w.exec("UPDATE readmodels.traced_v1 SET label = 'zz' WHERE key = 'k0'")
	for i, loop := range loops {
		second, err, _ := loop.next()
		livetest.Check(t, err)
		if labels := string(firsts[i].Label.text) + " " + string(second.Label.text); labels != "k0 zz" {
			t.Errorf("the two states of a watcher have the labels %s, want k0 zz", labels)
		}
	}
	w.exec("DELETE FROM readmodels.traced_v1")
	for _, loop := range loops {
		if state, err, _ := loop.next(); !errors.Is(err, ErrNotFound) || !strings.Contains(err.Error(), "k0 in") || !reflect.ValueOf(state).IsZero() {
			t.Errorf("got %+v, %v; want the zero state, and ErrNotFound with the key", state, err)
		}
	}
}
