package projection

import (
	"encoding/json"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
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
	var scan logscan.Scan
	riders := map[string]*logscan.Rider{}
	for _, name := range []string{"first", "second", "third"} {
		riders[name] = scan.Join(w.store.Log(), eventstore.Position{}, catalog.Types())
	}
	for name, rider := range riders {
		v := View[string, count]{Name: name, Version: 1, Events: catalog, Folds: []Fold[string, count]{
			On(ByStream, count.added),
			On(ByStream, func(c count, e Event[listed]) count {
				defer clear(e.Payload.Keys)
				return c.apply(int64(len(e.Payload.Keys[0])), int64(e.Version))
			}),
		}}
		w.install(v)
		c, err := v.compile()
		livetest.Check(t, err)
		part, err := rider.Next(t.Context(), 10)
		livetest.Check(t, err)
		b := c.newBulk()
		_, err = b.AddShared(t.Context(), w.pool, part.Events, part.Shared)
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
