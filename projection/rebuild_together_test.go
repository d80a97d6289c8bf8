package projection

import (
	"encoding/json"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// countingCodec counts how often it decodes each number.
type countingCodec struct{ decoded []atomic.Int64 }

func (countingCodec) ContentType() string           { return "application/x-counted" }
func (countingCodec) Marshal(v any) ([]byte, error) { return json.Marshal(v) }
func (c countingCodec) Unmarshal(data []byte, v any) error {
	var e added
	if json.Unmarshal(data, &e) == nil {
		c.decoded[e.N].Add(1)
	}
	return json.Unmarshal(data, v)
}

func TestViewsAreRebuiltTogetherAndIndexedWithoutDDLRights(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const events, meeting = 12 * largeLoad, largeLoad + 1
	codec := countingCodec{make([]atomic.Int64, events+1)}
	catalog := eventstore.NewCatalog(eventstore.TypeOf[added]("counted.added", eventstore.EncodedAs(codec)))
	names := []string{"single", "double", "triple"}
	views := func(version int, meet func(name string)) (all []Definition) {
		for i, name := range names {
			v := titles(version, 0)
			v.Name, v.Events = name, catalog
			v.Folds[0] = On(func(e Event[added]) int64 { return e.Payload.N }, func(row titled, e Event[added]) titled {
				if e.Payload.N == meeting {
					meet(name)
				}
				return titled{name, row.Rank + e.Payload.N*int64((i+1)*version), nil}
			})
			all = append(all, v)
		}
		return all
	}
	first := views(1, func(string) {})
	w := indexFixture{fixture: newFixture(t, first...)}
	for numbers := range events / 100 {
		var batch []eventstore.EventData
		for i := range 100 {
			data, err := catalog.Encode(added{int64(100*numbers + i + 1)})
			livetest.Check(t, err)
			batch = append(batch, data)
		}
		_, err := w.store.Append(t.Context(), eventstore.To(stream(strconv.Itoa(numbers)), eventstore.AnyVersion, batch...))
		livetest.Check(t, err)
	}
	head, err := w.store.HeadToken(t.Context())
	livetest.Check(t, err)
	livetest.Check(t, w.runner(Config{}, first...).catchUp(t.Context(), head))
	w.indexes = w.indexesOf("single_v1")

	// The views wait for each other early in the log, so that none is done before another has started.
	var arrived sync.Map
	var arrivals atomic.Int64
	together := make(chan struct{})
	second := views(2, func(name string) {
		if _, again := arrived.LoadOrStore(name, true); !again && arrivals.Add(1) == int64(len(names)) {
			close(together)
		}
		select {
		case <-together:
		case <-t.Context().Done():
		}
	})
	w.install(second...)
	const indexIDs = `SELECT indexrelid::bigint FROM pg_index WHERE indrelid::regclass::text LIKE 'readmodels.%\_v2' AND NOT indisunique`
	installed := livetest.QueryColumn[int64](t, w.pool, indexIDs)
	role := livetest.RuntimeRole(t, w.pool, "daybook", "GRANT USAGE ON SCHEMA readmodels", "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels")
	worker := &fixture{t, role, livetest.Store(t, role, pgstore.Config{})}
	if _, err := role.Exec(t.Context(), "CREATE INDEX ON readmodels.single_v2 (rank)"); err == nil {
		t.Fatal("the workers' role may create indexes")
	}
	for n := range codec.decoded {
		codec.decoded[n].Store(0)
	}

	worker.start(worker.runner(Config{BatchSize: largeLoad, Timeout: waitTimeout}, second...))
	livetest.Until(t, w.pool, "the switches", "SELECT count(*) = $1 FROM daybook.projection_versions WHERE version = 2 AND role = 'active'", len(names))
	for i, name := range names {
		w.wantIndexes(name + "_v2")
		got := queryValue[[]int](w.fixture, "SELECT ARRAY[count(*), count(*) FILTER (WHERE rank = key * $1 AND title = $2)] FROM readmodels."+name, 2*(i+1), name)
		if !slices.Equal(got, []int{events, events}) {
			t.Errorf("%s has %d rows, of which %d are right; want %d", name, got[0], got[1], events)
		}
	}
	kept := slices.DeleteFunc(livetest.QueryColumn[int64](t, w.pool, indexIDs), func(id int64) bool { return !slices.Contains(installed, id) })
	if len(installed) == 0 || len(kept) > 0 {
		t.Errorf("%d of %d indexes were in place during the load", len(kept), len(installed))
	}
	shared := 0
	for n := range codec.decoded {
		if codec.decoded[n].Load() == 1 {
			shared++
		}
	}
	if shared == 0 {
		t.Error("no event was decoded once for all views")
	}
}
