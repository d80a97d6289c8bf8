package projection

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
)

// seatsView gives each stream the number of its last event as its seat. Seat 0 is none, and -1 deletes the row.
func seatsView(inline bool) View[string, int64] {
	return View[string, int64]{
		Name: "seats", Version: 1, Events: testEvents, Inline: inline, Gone: func(seat int64) bool { return seat < 0 },
		Folds: []Fold[string, int64]{On(ByStream, func(_ int64, e Event[added]) int64 { return e.Payload.N })},
	}
}

const uniqueSeatsSQL = "CREATE UNIQUE INDEX ON readmodels.seats_v1 (abs(value)) WHERE value <> 0"

// deal gives seats[i] to stream i, in one append. It returns the rows that should result.
func (w *fixture) deal(seats ...int64) (map[string]int64, eventstore.Token, error) {
	var writes []eventstore.Write
	rows := map[string]int64{}
	for i, seat := range seats {
		writes = append(writes, eventstore.To(stream(fmt.Sprint(i)), eventstore.AnyVersion, encode(w.t, added{seat})...))
		if seat >= 0 {
			rows[fmt.Sprint(i)] = seat
		}
	}
	result, err := w.store.Append(w.t.Context(), writes...)
	return rows, result.Token, err
}

func (w *fixture) wantDealt(v View[string, int64], deals ...[]int64) {
	w.t.Helper()
	for _, seats := range deals {
		want, token, err := w.deal(seats...)
		livetest.Check(w.t, err)
		if !v.Inline {
			w.wait(token, v)
		}
		if got := rowsOf(w, v); !maps.Equal(got, want) {
			w.t.Fatalf("the rows are %v, want %v", got, want)
		}
	}
}

var (
	seatChains  = [][]int64{{0, 1, 2, 3}, {1, 2, 3, 0}, {0, 1, 2, 3}, {2, 3, 1, 4}}
	seatCircles = [][]int64{{3, 2, 1, 4}, {2, 1, 4, 3}}
	seatDeletes = [][]int64{{-1, 2, 1, 4}, {4, 1, 2, -1}}
)

func TestRowsExchangeUniqueValues(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, inline := range []bool{true, false} {
		v := seatsView(inline)
		w := newFixture(t, v)
		w.exec(uniqueSeatsSQL)
		if inline {
			w = w.withInline(v)
		} else {
			w.start(w.runner(Config{}, v))
		}
		w.wantDealt(v, seatChains...)
		w.wantDealt(v, seatCircles...)
		w.wantDealt(v, seatDeletes...)
		if !inline {
			continue
		}
		if _, _, err := w.deal(1, 2); !pgsql.Is(err, "23505") {
			t.Errorf("got %v for a seat that is taken, want a unique violation", err)
		}
		want := rowsOf(w, v)
		w.exec("DELETE FROM readmodels.seats_v1")
		if foldInBulk(w, v, 4); !maps.Equal(rowsOf(w, v), want) {
			t.Errorf("the rows of a bulk are %v, want %v", rowsOf(w, v), want)
		}
	}
}

func TestExchangeOfUniqueValuesKeepsReferringRows(t *testing.T) {
	t.Parallel()
	v := seatsView(true)
	w := newFixture(t, v).withInline(v)
	w.exec(uniqueSeatsSQL)
	w.wantDealt(v, seatChains[0])
	w.exec(`CREATE TABLE tickets AS SELECT key FROM readmodels.seats_v1;
		ALTER TABLE tickets ADD CONSTRAINT holder FOREIGN KEY (key) REFERENCES readmodels.seats_v1 ON DELETE CASCADE`)
	w.wantDealt(v, seatChains...)
	if _, _, err := w.deal(seatCircles[0]...); !pgsql.Is(err, "23505") {
		t.Errorf("got %v for a swap that would delete tickets, want a unique violation", err)
	}
	w.exec("ALTER TABLE tickets DROP CONSTRAINT holder, ADD FOREIGN KEY (key) REFERENCES readmodels.seats_v1")
	w.wantDealt(v, seatCircles...)
	if n := livetest.QueryValue[int](t, w.pool, "SELECT count(*) FROM tickets"); n != 4 {
		t.Errorf("%d tickets are left, want 4", n)
	}
}

func TestRebuildExchangesUniqueValuesAndLogsChangedRows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v, log := seatsView(true), new(livetest.LogBuffer)
	w := newFixture(t, v).withInline(v)
	w.exec(uniqueSeatsSQL)
	want, _, err := w.deal(1, 2, 3, 4)
	livetest.Check(t, err)
	w.exec("DELETE FROM readmodels.seats_v1; INSERT INTO readmodels.seats_v1 VALUES ('0', 2), ('1', 1), ('2', 3), ('stray', 4)")
	w.start(w.runner(Config{Logger: log.Logger()}, v))
	livetest.Check(t, admin.New(w.pool, "").Rebuild(t.Context(), v.Name))
	livetest.Eventually(t, "the warning", func() bool { return strings.Contains(log.String(), "consumer=seats version=1 rows=4") }, log.String)
	if got := rowsOf(w, v); !maps.Equal(got, want) {
		t.Errorf("the rows are %v, want %v", got, want)
	}
}

// The throttle would end a transaction inside each append.
func TestRebuildWithUniqueIndexKeepsAppendsWhole(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, inline := range []bool{true, false} {
		v := seatsView(inline)
		w := newFixture(t, v)
		w.exec(uniqueSeatsSQL)
		if inline {
			w = w.withInline(v)
			w.startInlineRunner(v)
		} else {
			w.start(w.runner(Config{}, v))
		}
		w.wantDealt(v, seatCircles...)
		want := rowsOf(w, v)
		w.exec("DELETE FROM readmodels.seats_v1")
		ops := admin.New(w.pool, "")
		livetest.Check(t, ops.Throttle(t.Context(), v.Name, 5))
		livetest.Check(t, ops.Rebuild(t.Context(), v.Name))
		livetest.Check(t, ops.Wait(t.Context(), v.Name, nil))
		if got := rowsOf(w, v); !maps.Equal(got, want) {
			t.Errorf("inline %t: the rows are %v, want %v", inline, got, want)
		}
	}
}
