package preflight

import (
	"time"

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
