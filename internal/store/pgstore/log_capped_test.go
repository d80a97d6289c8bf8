package pgstore_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// A page that follows small events is read without the sum of sizes. It must still be complete and keep its limit.
func TestPagesAfterSmallEventsKeepFieldsAndLimits(t *testing.T) {
	t.Parallel()
	store, _ := freshStore(t, pgstore.Config{MaxConns: 1})
	events := manyEvents(30)
	events[5].Metadata = eventstore.Metadata{Tenant: "t", CorrelationID: "a", CausationID: "b", Actor: "c", Headers: map[string]string{"k": "v"}}
	events[5].SchemaVersion = 3
	events[6].Data = []byte{}
	events[9].Data = make([]byte, 1000)                                            // ends its page
	events[15].Metadata.Headers = map[string]string{"k": strings.Repeat("v", 300)} // only exceeds its share
	id := newStream("mixed")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, events...))
	want := streamEvents(t, store, id)
	_, err := store.SafeHead(t.Context())
	livetest.Check(t, err)
	for name, categories := range map[string][]string{"page.Capped": nil, "pageFiltered.Capped": {id.Category}} {
		after := 0
		for _, end := range []int{4, 8, 10, 14, 18, 22, 26, 30} {
			page, err := store.Log().ReadPage(t.Context(), eventstore.PositionAt(int64(after)), eventstore.Filter{Categories: categories, PageBytes: 1000}, 4)
			if err != nil || page.Through.Ordinal() != int64(end) || !reflect.DeepEqual(page.Events, want[after:end]) {
				t.Fatalf("%s after %d: got %+v and %v, want %+v", name, after, page, err, want[after:end])
			}
			after = end
		}
		const callsSQL = `SELECT generic_plans FROM pg_prepared_statements WHERE statement = $1`
		if got := queryValue[int](t, store.Pool(), callsSQL, pgstore.Statements("daybook")[name]); got != 5 {
			t.Errorf("%s ran %d times with a cached plan, want 5: once after each full page of small events", name, got)
		}
	}
}
