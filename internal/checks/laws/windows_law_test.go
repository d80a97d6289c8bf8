package laws

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgxpool"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/window"
)

type windowsPayment struct{ Second, Cents int64 }

var windowsCatalog = eventstore.NewCatalog(eventstore.TypeOf[windowsPayment]("windows.paid"))

// windowsSpec is a generated window of ten seconds. Its times are in seconds.
type windowsSpec struct {
	Name               string
	Late               window.LateRule
	MaxDelay, Lateness int64
}

func (s windowsSpec) view() *window.View[int64] {
	type event = projection.Event[windowsPayment]
	return window.New(window.Config[int64]{
		Name: s.Name, Version: 1, Events: windowsCatalog, Windows: window.Tumbling(10 * time.Second), Late: s.Late,
		MaxDelay: time.Duration(s.MaxDelay) * time.Second, Lateness: time.Duration(s.Lateness) * time.Second,
		Folds: []window.Fold[int64]{window.On(
			func(e event) (string, time.Time) { return "", time.Unix(e.Payload.Second, 0) },
			func(sum int64, e event) (int64, error) { return sum + e.Payload.Cents, nil })},
	})
}

// model is the oracle. It returns the sums by the start of their windows.
func (s windowsSpec) model(payments []windowsPayment) map[int64]int64 {
	sums := map[int64]int64{}
	var highest int64
	for _, p := range payments {
		highest = max(highest, p.Second)
		start := p.Second / 10 * 10
		past := highest - s.MaxDelay - (start + 10)
		if s.Late != window.Freeze || past < 0 || s.Lateness > 0 && past <= s.Lateness {
			sums[start] += p.Cents
		}
	}
	return sums
}

// Law 3 for windows, whose events arrive in any order.
func TestWindowsEqualTheirModelAndRebuild(t *testing.T) {
	check(t, 30, func(r *rapid.T) {
		var specs []windowsSpec
		for i, late := range []window.LateRule{0, window.CountLate, window.Freeze} {
			specs = append(specs, windowsSpec{fmt.Sprint("generated", i), late, rapid.Int64Range(0, 5).Draw(r, "delay"), rapid.Int64Range(0, 12).Draw(r, "lateness")})
		}
		var payments []windowsPayment
		for n, second := range append(rapid.SliceOfN(rapid.Int64Range(1, 60), 10, 20).Draw(r, "seconds"), 60, 1) {
			payments = append(payments, windowsPayment{second, 1 << n})
		}
		cfg := daybook.Config{MaxConns: apptest.FewConns}
		cfg.Projections.BatchSize = rapid.SampledFrom([]int{0, 1, 7}).Draw(r, "batch size")
		if !t.Run("program", func(t *testing.T) { windowsRun(t, cfg, specs, payments) }) {
			r.Fatalf("the law fails for %+v", specs)
		}
	})
}

func windowsRun(t *testing.T, cfg daybook.Config, specs []windowsSpec, payments []windowsPayment) {
	pool := pgtest.New(t)
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	var names []string
	for _, s := range specs {
		app.Project(s.view())
		names = append(names, s.Name)
	}
	apptest.Start(t, app)
	for _, p := range payments {
		data, err := windowsCatalog.Encode(p)
		livetest.Check(t, err)
		_, err = app.Store().Append(t.Context(), eventstore.To(eventstore.NewStreamID("till", "1"), eventstore.AnyVersion, data))
		livetest.Check(t, err)
	}
	beforeAndAfterRebuild(t, app, pool, names, func(when string) {
		for _, s := range specs {
			got := map[int64]int64{}
			for row, err := range s.view().Range(t.Context(), pool, "", time.Time{}, time.Time{}) {
				livetest.Check(t, err)
				got[row.Start.Unix()] = row.Value
			}
			if diff := cmp.Diff(s.model(payments), got); diff != "" {
				t.Errorf("%+v, %s: -model +window:\n%s", s, when, diff)
			}
		}
	})
}

// beforeAndAfterRebuild calls compare for the live rows of the named projections, and again for the rebuilt ones.
func beforeAndAfterRebuild(t *testing.T, app *daybook.App, pool *pgxpool.Pool, names []string, compare func(when string)) {
	livetest.Check(t, apptest.WaitIdle(t, app))
	compare("live")
	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
	defer cancel()
	ops := admin.New(pool, "")
	for _, name := range names {
		livetest.Check(t, ops.Rebuild(ctx, name))
	}
	for _, name := range names {
		livetest.Check(t, ops.Wait(ctx, name, nil))
	}
	livetest.Check(t, apptest.WaitIdle(t, app))
	compare("rebuilt")
}
