package projection

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestALargeTenantIsRebuiltInBoundedParts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const keys = 2000
	v := View[int, int]{Name: "spread", Version: 1, Inline: true, Events: testEvents, Folds: []Fold[int, int]{
		On(func(e Event[added]) int { return int(e.Payload.N) }, func(n int, _ Event[added]) int { return n + 1 }),
	}}
	pool := pgtest.New(t, pgtest.WithShortCaches())
	_, err := tenantsql.Enable(t.Context(), pool, "daybook")
	livetest.Check(t, err)
	livetest.Check(t, tenantsql.Table{DB: pool, Schema: "daybook"}.Add(t.Context(), "acme"))
	w := &fixture{t, pool, livetest.Store(t, pool, pgstore.Config{Inline: ForStore(v)})}
	w.install(v)
	for from := 0; from < keys; from += 250 {
		var events []any
		for n := range 250 {
			events = append(events, added{int64(from + n)})
		}
		_, err := w.store.Append(tenancy.With(t.Context(), "acme"), eventstore.To(stream(fmt.Sprint(from)).InTenant("acme"), eventstore.AnyVersion, encode(t, events...)...))
		livetest.Check(t, err)
	}
	rows := func() []string {
		return livetest.QueryColumn[string](t, pool, "SELECT x::text FROM readmodels.spread_v1 x ORDER BY key")
	}
	want := rows()
	w.exec("UPDATE readmodels.spread_v1 SET value = 9; UPDATE readmodels.spread_v1 SET key = -key WHERE key % 3 = 1")

	worker := checksOf(w, v).worker
	worker.Memory = 100 << 10
	var parts []viewcheck.Part
	newPart := worker.NewPart
	worker.NewPart = func(from, to uint64, memory int) viewcheck.Part {
		parts = append(parts, newPart(from, to, memory))
		return parts[len(parts)-1]
	}
	livetest.Check(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		_, err := viewcheck.SubmitRebuild(t.Context(), tx, worker.Build, viewcheck.OneTenant, "acme")
		return err
	}))
	livetest.Check(t, worker.ServeRebuild(t.Context()))
	if got := rows(); len(want) != keys || !reflect.DeepEqual(got, want) {
		t.Errorf("got %d rows that differ from the %d expected ones", len(got), len(want))
	}
	largest := livetest.QueryValue[int](t, pool, "SELECT max(n) FROM (SELECT count(*) AS n FROM readmodels.spread_v1 GROUP BY xmin::text) t")
	if len(parts) < 3 || largest > 250 {
		t.Errorf("got %d passes and up to %d rows in a transaction, want several passes and at most 250", len(parts), largest)
	}
}
