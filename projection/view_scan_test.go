package projection

import (
	"encoding/json"
	"errors"
	"reflect"
	"runtime"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"
	"weak"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/logscan"
)

// wipingCodec counts the payloads that it decodes, and overwrites their bytes.
type wipingCodec struct{ decoded *atomic.Int64 }

func (wipingCodec) ContentType() string           { return "application/x-wiped" }
func (wipingCodec) Marshal(v any) ([]byte, error) { return json.Marshal(v) }
func (c wipingCodec) Unmarshal(data []byte, v any) error {
	defer clear(data)
	c.decoded.Add(1)
	return json.Unmarshal(data, v)
}

func TestViewsOfOnePageDecodeImmutablePayloadsOnce(t *testing.T) {
	t.Parallel()
	var numbers, lists atomic.Int64
	catalog := eventstore.NewCatalog(
		eventstore.TypeOf[added]("wiped.added", eventstore.EncodedAs(wipingCodec{&numbers})),
		eventstore.TypeOf[listed]("wiped.listed", eventstore.EncodedAs(wipingCodec{&lists})))
	w := newFixture(t)
	for _, e := range []any{added{7}, listed{[]string{"abc"}}} {
		data, err := catalog.Encode(e)
		livetest.Check(t, err)
		_, err = w.store.Append(t.Context(), eventstore.To(stream("a"), eventstore.AnyVersion, data))
		livetest.Check(t, err)
	}
	numbers.Store(0)
	lists.Store(0)
	_, err := w.store.SafeHead(t.Context())
	livetest.Check(t, err)
	scan := logscan.Scan{Source: w.store.Log(), Batch: 10}
	riders := map[string]*logscan.Rider{}
	for _, name := range []string{"first", "second", "third"} {
		riders[name] = scan.Join(0, catalog.Types(), wholeEvent)
	}
	for name, rider := range riders {
		v := View[string, count]{Name: name, Version: 1, Events: catalog, SharedIDs: true, Folds: []Fold[string, count]{
			On(ByStream, count.added),
			On(ByStream, func(c count, e Event[listed]) count {
				defer clear(e.Payload.Keys)
				return c.apply(int64(len(e.Payload.Keys[0])), int64(e.Version))
			}),
		}}
		w.install(v)
		c, err := v.compile()
		livetest.Check(t, err)
		part, err := rider.Next(t.Context(), 0)
		livetest.Check(t, err)
		b := c.newBulk()
		_, err = b.AddPart(t.Context(), w.pool, part)
		livetest.Check(t, err)
		livetest.Check(t, pgx.BeginFunc(t.Context(), w.pool, func(tx pgx.Tx) error { return b.Flush(t.Context(), tx) }))
		got := queryValue[[]int64](w, "SELECT ARRAY[sum, events] FROM readmodels."+name+"_v1")
		if diff := cmp.Diff([]int64{10, 2}, got); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
	if numbers.Load() != 1 || lists.Load() != 3 {
		t.Errorf("three views have decoded the number %d times and the list %d times, want 1 and 3", numbers.Load(), lists.Load())
	}
}

// addLog passes the whole log to b as one part of a scan, and returns its block.
func (w *fixture) addLog(b *bulkFold) (*eventlog.Block, error) {
	_, err := w.store.SafeHead(w.t.Context())
	livetest.Check(w.t, err)
	scan := logscan.Scan{Source: w.store.Log(), Batch: 100}
	part, err := scan.Join(0, b.buffer.c.names, b.Needs()).Next(w.t.Context(), 0)
	livetest.Check(w.t, err)
	_, err = b.AddPart(w.t.Context(), w.pool, part)
	return part.Block, err
}

func TestRowsKeepNoBlockInMemory(t *testing.T) {
	t.Parallel()
	type origin struct{ Category, ID string }
	v := View[origin, string]{Name: "origins", Version: 1, Events: testEvents, Folds: []Fold[origin, string]{On(
		func(e Event[added]) origin { return origin(e.Stream) },
		func(_ string, e Event[added]) string { return e.Stream.ID })}}
	w := newFixture(t, v)
	w.append("a", firstNumbers(20)...)
	c, err := v.compile()
	livetest.Check(t, err)
	b := c.newBulk()
	block, err := w.addLog(b)
	livetest.Check(t, err)
	buffer := weak.Make(unsafe.StringData(block.Stream(0)))
	runtime.GC()
	if buffer.Value() != nil || b.Rows() != 1 {
		t.Errorf("got %d rows, want one that does not refer to the block", b.Rows())
	}
}

// The first bulk only finds that some state cannot be stored. The next one names the event.
func TestStateViewBlamesTheEventOfAnUnstorableState(t *testing.T) {
	t.Parallel()
	name, _ := inner.Of(testEvents).TypeName(reflect.TypeFor[added]())
	type state struct{ Ratios []float64 }
	typ := aggregate.Define(stream("a").Category, func(s state, e added) state { return state{append(s.Ratios, 1/float64(e.N))} },
		eventstore.NewCatalog(eventstore.TypeOf[added](name)))
	v := View[string, state]{Name: "ratios", Version: 1, Folds: StateOf(typ)}
	w := newFixture(t, v)
	w.append("a", added{1}, added{0}, added{2})
	c, err := v.compile()
	livetest.Check(t, err)
	first := c.newBulk()
	_, err = w.addLog(first)
	livetest.Check(t, err)
	if pgx.BeginFunc(t.Context(), w.pool, func(tx pgx.Tx) error { return first.Flush(t.Context(), tx) }) == nil {
		t.Fatal("an infinite number was stored as JSON")
	}
	_, err = w.addLog(c.newBulk())
	if failed, ok := errors.AsType[*consumer.FoldError](err); !ok || failed.At.Ordinal() != 2 {
		t.Errorf("got %v, want a failure at position 2", err)
	}
}

// A scan has no events of an open transaction, and none after them.
func TestScanEndsAtTheSafeHead(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.append("a", added{1})
	data, err := testEvents.Encode(added{2})
	livetest.Check(t, err)
	tx, err := w.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(t.Context())
	_, err = livetest.InTx(w.store, tx).Append(t.Context(), eventstore.To(stream("b"), eventstore.AnyVersion, data))
	livetest.Check(t, err)
	w.append("c", added{3})
	_, err = w.store.SafeHead(t.Context())
	livetest.Check(t, err)
	scan := logscan.Scan{Source: w.store.Log(), Batch: 10}
	part, err := scan.Join(0, testEvents.Types(), 0).Next(t.Context(), 0)
	if err != nil || len(part.Indexes) != 1 || part.Through != 1 || !part.Last {
		t.Errorf("got %d events through position %d and the error %v, want only the first", len(part.Indexes), part.Through, err)
	}
}

func TestOnlyValuesWithoutReferencesAreImmutable(t *testing.T) {
	t.Parallel()
	type flat struct {
		ID    uuid.UUID
		At    time.Time
		Parts [2]struct{ Note string }
	}
	for typ, want := range map[reflect.Type]bool{
		reflect.TypeFor[flat]():                          true,
		reflect.TypeFor[*flat]():                         false,
		reflect.TypeFor[struct{ Any any }]():             false,
		reflect.TypeFor[struct{ Bytes []byte }]():        false,
		reflect.TypeFor[[1]struct{ Set map[int]bool }](): false,
	} {
		if isImmutable(typ) != want || hasFixedSize(typ) {
			t.Errorf("%s: immutable is %t, and of fixed size %t; want %t and false", typ, isImmutable(typ), hasFixedSize(typ), want)
		}
	}
}
