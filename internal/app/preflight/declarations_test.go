package preflight

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

const declarationsRow = "declarations of projections"

func withAsync(p projection.Definition) option {
	return func(r *Release) { r.Program.Async = append(r.Program.Async, p) }
}

func hourly(version int, late window.LateRule) window.Config[int64] {
	return window.Config[int64]{
		Name: "hourly", Version: version, Events: events, Windows: window.Tumbling(time.Hour), Late: late,
		Folds: []window.Fold[int64]{window.On(
			func(e projection.Event[placed]) (string, time.Time) { return "", e.RecordedAt },
			func(sum int64, e projection.Event[placed]) (int64, error) { return sum + e.Payload.Cents, nil })},
	}
}

func testDeclarations(f *fixture) {
	f.Pool = pgtest.New(f)
	testLateRule(f)
	testEarlierReads(f)
	testStartOfEffects(f)
}

func testLateRule(f *fixture) {
	withRule := func(version int, late window.LateRule) option { return withAsync(window.New(hourly(version, late))) }
	f.passes(f.install(orders, withRule(1, 0)), declarationsRow)
	f.exec("UPDATE daybook.projection_versions SET fields = trim_array(fields, 1)")
	f.raises(f.release(withRule(1, 0)), declarationsRow, "Late: window.CountLate")
	f.raises(f.release(withRule(2, 0)), declarationsRow, "Late: window.Freeze")
	f.passes(f.release(withRule(1, window.Freeze)), declarationsRow, "projection shapes")
	f.install(orders, withRule(1, window.CountLate))
	f.passes(f.release(withRule(1, 0)), declarationsRow)
}

// withHandler registers a projection that has a table of its name, after changes.
func withHandler(name string, change func(*projection.Projection)) option {
	p := projection.Projection{
		Name: name, Version: 1, Events: events, Tables: []string{name},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE "+name+" ()")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(context.Context, pgx.Tx, projection.Event[placed]) error { return nil })},
	}
	change(&p)
	return withAsync(p)
}

func testEarlierReads(f *fixture) {
	sales := func(version int, loads projection.LoadTime, reads []string) option {
		return withHandler("sales", func(p *projection.Projection) { p.Version, p.Loads, p.Reads = version, loads, reads })
	}
	mailer := func(loads projection.LoadTime, reads []string) option {
		return withHandler("mailer", func(p *projection.Projection) {
			p.Tables, p.Setup, p.ForeignTables, p.Loads, p.Reads = nil, nil, true, loads, reads
		})
	}
	record := func(name string, sources ...string) {
		f.exec("UPDATE daybook.projection_versions SET sources = $2 WHERE consumer = $1", name, sources)
	}
	totals := []string{"totals"}
	c := f.install(orders, withAsync(window.New(hourly(1, 0))), sales(1, 0, nil), mailer(0, nil))
	record("sales", "(order streams)", "(aggregates)")
	record("mailer", "(order streams)", "totals")
	f.passes(c, declarationsRow) // this release has recorded them

	f.exec("UPDATE daybook.consumers SET created_at = created_at - interval '100 years'")
	f.passes(f.release(sales(1, 0, nil)), declarationsRow) // it has used AtPosition
	f.raises(f.release(mailer(0, totals)), declarationsRow, "Loads: projection.AtEvent")
	f.raises(f.release(mailer(projection.AtEvent, nil)), declarationsRow, `Reads: []string{"totals"}`)
	f.passes(f.release(mailer(projection.AtEvent, totals)), declarationsRow)

	record("sales", `(present aggregate "order")`, `(present projection "totals")`, "totals")
	f.raises(f.release(sales(1, 0, totals)), declarationsRow, `the current state of aggregate "order"`)
	f.raises(f.release(sales(1, projection.AtEvent, totals)), declarationsRow, "raise Version")
	f.raises(f.release(sales(2, 0, totals)), declarationsRow, "Loads: projection.Present")
	f.raises(f.release(sales(1, projection.Present, []string{"other"})), declarationsRow, `Reads: []string{"other", "totals"}`)
	f.raises(f.release(sales(2, projection.AtEvent, nil)), declarationsRow, `Reads: []string{"totals"}`)
	f.passes(f.release(sales(1, projection.Present, totals)), declarationsRow)
	f.passes(f.release(sales(2, projection.AtEvent, []string{})), declarationsRow)

	f.raises(f.release(withHandler("loose", func(p *projection.Projection) { p.Tables = nil })), declarationsRow, "ForeignTables: true")
}

func testStartOfEffects(f *fixture) {
	receipts := func(start projection.Start) option {
		return withHandler("receipts", func(p *projection.Projection) { p.Effects = start })
	}
	f.passes(f.release(receipts(0)), declarationsRow)
	f.open()
	f.place("order", "1")
	f.raises(f.release(receipts(0)), declarationsRow, "Effects: projection.FromNow")
	f.passes(f.release(receipts(projection.FromNow)), declarationsRow)
	silent := hourly(1, 0)
	silent.Name = "silent"
	f.passes(f.release(withAsync(window.New(silent))), declarationsRow)
}
