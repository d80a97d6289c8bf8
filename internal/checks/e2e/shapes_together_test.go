package e2e_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

// tender has an unmarshal method, which the check runs on the stored values.
type tender string

func (m tender) MarshalText() ([]byte, error) { return []byte(m), nil }

func (m *tender) UnmarshalText(text []byte) error {
	if *m = tender(text); *m != "card" && *m != "cash" {
		return errors.New("unknown tender")
	}
	return nil
}

func countOf[E any](name string, catalog *eventstore.Catalog) projection.Definition {
	return projection.View[string, int]{Name: name, Version: 1, Events: catalog, Folds: []projection.Fold[string, int]{
		projection.On(projection.ByStream, func(n int, _ projection.Event[E]) int { return n + 1 }),
	}}
}

// tenViews returns views that differ in their catalogs, and in the Go types with which they read one event.
func tenViews() (views []projection.Definition) {
	shared := finePaid[paidAs[string]]()
	for i := range 10 {
		switch name := fmt.Sprint("fines", i); i % 3 {
		case 0:
			views = append(views, countOf[paidAs[string]](name, shared))
		case 1:
			views = append(views, countOf[paidAs[string]](name, eventstore.Join(shared, apptest.Events)))
		default:
			views = append(views, countOf[paidAs[tender]](name, finePaid[paidAs[tender]]()))
		}
	}
	return views
}

func (f deployFixture) migrateViews(views ...projection.Definition) error {
	return apptest.New(f.T, f.pool, func(app *daybook.App) { app.Project(views...) }).Migrate(f.Context())
}

func TestMigrateOfTenNewViewsReadsTheLogOnce(t *testing.T) {
	const events = 5000
	f := newDeployFixture(t)
	f.write(finePaid[paidAs[string]](), paidAs[string]{"card"})
	f.copyFirstEvent(events - 1)
	cfg, rows := f.pool.Config(), new(rowCounter)
	cfg.ConnConfig.Tracer = rows
	f.pool = livetest.Connect(t, cfg)
	livetest.Check(t, f.migrateViews(tenViews()...))
	if n := rows.Swap(0); n < events || n >= 2*events {
		t.Errorf("Migrate read %d rows of a log of %d events", n, events)
	}
	livetest.Check(t, f.migrateViews(tenViews()...))
	if n := rows.Load(); n >= events {
		t.Errorf("the next Migrate read %d rows of a log of %d events", n, events)
	}
}

func TestViewsThatAreCheckedTogetherRecordWhatEachWouldAlone(t *testing.T) {
	f := newDeployFixture(t)
	f.write(finePaid[paidAs[string]](), paidAs[string]{"card"}, paidAs[string]{"cash"})
	f.write(apptest.Events, apptest.Shipped{})
	check := func(views ...projection.Definition) {
		livetest.Check(t, f.checkShapes(wiring.Program{Async: views}))
	}
	records := func() string {
		return livetest.QueryValue[string](t, f.pool, `
			WITH gone AS (DELETE FROM daybook.shapes RETURNING *)
			SELECT string_agg(scope || record::text, E'\n' ORDER BY scope) FROM gone WHERE scope LIKE '%projection %'`)
	}
	for _, v := range tenViews() {
		check(v)
	}
	alone := records()
	check(tenViews()...)
	if together := records(); together != alone || !strings.Contains(alone, "values projection fines2") {
		t.Errorf("together:\n%s\nalone:\n%s", together, alone)
	}
}

func TestViewsThatAreCheckedTogetherAreRefusedForTheirOwnTypes(t *testing.T) {
	f := newDeployFixture(t)
	f.write(finePaid[paidAs[string]](), paidAs[string]{"card"})
	f.copyFirstEvent(1500)
	f.write(finePaid[paidAs[string]](), paidAs[string]{"cheque"})
	texts := tenViews()[:2]
	apptest.WantError(t, f.migrateViews(tenViews()...), `field "Amount"`, "position 1502", "unmarshal method")
	apptest.WantError(t, f.migrateViews(texts[0], countOf[paidAmount]("amounts", finePaid[paidAmount]()), texts[1]), `"Amount"`, "int64")
	livetest.Check(t, f.migrateViews(texts...))
}
