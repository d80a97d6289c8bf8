package projection

import (
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/govalues/decimal"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// putRow installs a view and folds one event that sets a row. It fails the test if the row reads back differently.
func putRow[K, S comparable](w *fixture, name string, key K, state S) error {
	w.t.Helper()
	ctx := w.t.Context()
	v := View[K, S]{
		Name: name, Version: 1, Events: testEvents, Inline: true,
		Folds: []Fold[K, S]{On(func(Event[added]) K { return key }, func(S, Event[added]) S { return state })},
	}
	if err := Install(ctx, w.pool, v); err != nil {
		return err
	}
	store := livetest.Store(w.t, w.pool, pgstore.Config{Inline: ForStore(v)})
	if _, err := store.Append(ctx, eventstore.To(stream("a"), eventstore.AnyVersion, encode(w.t, added{})...)); err != nil {
		return err
	}
	if got, err := v.Get(ctx, w.pool, key); err != nil || got != state || rowsOf(w, v)[key] != state {
		w.t.Errorf("%s: read %v, want %v: %v", name, got, state, err)
	}
	return nil
}

func TestWideKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type orderID uuid.UUID
	type key struct {
		Order orderID
		Hash  uint64 `db:"it's\\"`
	}
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		w := &fixture{t: t, pool: pgtest.New(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = mode }))}
		for _, state := range []uuid.NullUUID{{}, {Valid: true}} {
			if err := putRow(w, "wide", key{orderID{1}, math.MaxUint64}, state); err != nil {
				t.Errorf("%s: %v", mode, err)
			}
		}
	}
}

func TestTablesOfTheFirstReleaseKeepWorking(t *testing.T) {
	t.Parallel()
	type money struct {
		decimal.Decimal
		Currency string
	}
	type state struct {
		N     uint64
		ID    uuid.NullUUID
		Price money
	}
	w := newFixture(t)
	w.exec(`CREATE SCHEMA readmodels`)
	w.exec(`CREATE TABLE readmodels.old_v1 (key bigint PRIMARY KEY, n bigint NOT NULL, id text NOT NULL, price text NOT NULL)`)
	w.exec("INSERT INTO daybook.consumers (consumer, version, kind, fingerprint) VALUES ($1, $2, $3, $4)", "old", 1, string(registry.Inline), "key bigint key, n bigint, id text, price text")
	id := uuid.NullUUID{Valid: true}
	if err := putRow(w, "old", uint64(7), state{math.MaxInt64, id, money{Decimal: decimal.One}}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		view  string
		key   uint64
		state state
		want  string
	}{
		{"old", 7, state{N: math.MaxUint64, ID: id}, "raise the view's Version"},
		{"old", math.MaxUint64, state{ID: id}, "raise the view's Version"},
		{"old", 7, state{}, "raise the view's Version"},
		{"old", 7, state{ID: id, Price: money{Currency: "EUR"}}, "field Currency"},
		{"fresh", 7, state{}, "give the embedded type a field name"},
	} {
		if err := putRow(w, c.view, c.key, c.state); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("case %+v: got error %v", c, err)
		}
	}
	old, err := mapping.NewTable("readmodels", "old", 1, reflect.TypeFor[uint64](), reflect.TypeFor[state]())
	if err != nil {
		t.Fatal(err)
	}
	if plan := queryValue[string](w, "EXPLAIN (FORMAT JSON) "+old.LoadSQL, []string{"7"}); !strings.Contains(plan, "Index Cond") {
		t.Errorf("the primary key is not used: %s", plan)
	}
}

// ownMoney embeds a type with marshal methods, and declares its own.
type ownMoney[C ~string] struct {
	decimal.Decimal
	Currency C
}

func (m ownMoney[C]) MarshalText() ([]byte, error) {
	return []byte(m.String() + " " + string(m.Currency)), nil
}

func (m *ownMoney[C]) UnmarshalText(text []byte) error {
	amount, currency, _ := strings.Cut(string(text), " ")
	m.Currency = C(currency)
	return m.Decimal.UnmarshalText([]byte(amount))
}

func TestDeclaredMarshalMethodsOverridePromoted(t *testing.T) {
	t.Parallel()
	if err := putRow(newFixture(t), "prices", "a", ownMoney[string]{decimal.One, "EUR"}); err != nil {
		t.Error(err)
	}
}

// wholeSeconds drops fractional seconds on purpose, and inherits UnmarshalJSON.
type wholeSeconds struct{ time.Time }

func (w wholeSeconds) MarshalJSON() ([]byte, error) { return w.Truncate(time.Second).MarshalJSON() }

// parsedMoney inherits MarshalJSON, which does not write Currency.
type parsedMoney struct {
	decimal.Decimal
	Currency string
}

func (m *parsedMoney) UnmarshalJSON(data []byte) error { return m.Decimal.UnmarshalJSON(data) }

func TestTypesThatDeclareOneMethodOfAPair(t *testing.T) {
	t.Parallel()
	times, err := foldNumbers(t, 1, func([]wholeSeconds, int) []wholeSeconds { return []wholeSeconds{{time.Unix(5, 7)}} })
	if err != nil || !times[0].Equal(time.Unix(5, 0)) {
		t.Errorf("got %v, %v; want the time truncated to 5 s", times, err)
	}
	_, err = foldNumbers(t, 1, func([]parsedMoney, int) []parsedMoney { return []parsedMoney{{decimal.One, "EUR"}} })
	if err == nil || !strings.Contains(err.Error(), "field Currency") {
		t.Errorf("got %v, want an error that names the field Currency", err)
	}
}
