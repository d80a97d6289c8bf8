package pgstore_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestScanForManyTypesUsesAHashTable(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{MaxConns: 1})
	mustExec(t, pool, `
INSERT INTO daybook.events (version, id, partition, stream_id, type, data)
SELECT n, gen_random_uuid(), 0, 'many-1', 't' || n, '' FROM generate_series(1, 400) AS n`)
	var types []string
	for n := 2; n <= 400; n += 2 {
		types = append(types, fmt.Sprint("t", n))
	}
	for name, earlier := range map[string]string{"renamed": "t2", "unselected": "t3"} {
		mustAppend(t, store, eventstore.To(newStream("other"), eventstore.NoStream, eventstore.EventData{
			Type: name, Metadata: eventstore.Metadata{Headers: map[string]string{upcast.ReplacesHeader: "(" + name + "<" + earlier + ")"}}}))
	}
	for _, c := range []struct{ categories, want []string }{{nil, append(slices.Clone(types), "renamed")}, {[]string{"many"}, types}} {
		var got []string
		for e, err := range store.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{Types: types, Categories: c.categories}) {
			livetest.Check(t, err)
			got = append(got, e.Type)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("categories %v: got the types %v, want %v", c.categories, got, c.want)
		}
	}

	tx := beginTx(t, store.Pool())
	mustExec(t, tx, `SET LOCAL plan_cache_mode = force_generic_plan; SET LOCAL daybook.safe = 402`)
	name := livetest.QueryValue[string](t, tx, `SELECT name FROM pg_prepared_statements WHERE statement LIKE $1`, "%e.type = ANY%bytes_before%")
	explain := `EXPLAIN EXECUTE ` + pgx.Identifier{name}.Sanitize() + ` (0, 402, 500, '{t2}', '{}', 1000000)`
	if plan := strings.Join(livetest.QueryColumn[string](t, tx, explain), "\n"); !strings.Contains(plan, "hashed SubPlan") {
		t.Errorf("the cached plan compares each event with every type:\n%s", plan)
	}
}
