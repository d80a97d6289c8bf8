package projection

import (
	"database/sql"
	"math"
	"testing"

	"github.com/google/uuid"
	"github.com/shopspring/decimal"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestFindConvertsNumbersAndNullableValues(t *testing.T) {
	t.Parallel()
	type row struct {
		Price decimal.Decimal
		Tax   decimal.NullDecimal
		Owner uuid.NullUUID
		Stock sql.NullInt64
	}
	v := successor(1, func(n int64) row {
		return row{decimal.New(-n, 0), decimal.NewNullDecimal(decimal.New(n, -1)),
			uuid.NullUUID{UUID: uuid.UUID{byte(n)}, Valid: true}, sql.NullInt64{Int64: n, Valid: true}}
	})
	w := newFixture(t, v)
	w.append("a", added{2})
	livetest.Check(t, w.runner(Config{}, v).CatchUp(t.Context(), w.append("b", added{3})))
	for _, where := range []map[string]any{
		{"price": -2}, {"tax": decimal.New(2, -1)}, {"tax": 0.2}, {"tax": float32(0.2)}, {"owner": uuid.UUID{2}}, {"stock": 2},
	} {
		if page, err := v.Find(t.Context(), w.pool, Query{Where: where}); err != nil || len(page.Rows) != 1 || page.Rows[0].Key != "a" {
			t.Errorf("where %v: got %+v, %v; want only row a", where, page, err)
		}
	}
	for _, where := range []map[string]any{{"price": math.NaN()}, {"tax": true}, {"owner": 2}, {"stock": 2.5}} {
		_, err := v.Find(t.Context(), w.pool, Query{Where: where})
		mustBe[*eventstore.InvalidError](t, err)
	}
}
