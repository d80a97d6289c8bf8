package window_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/window"
)

func TestAuditComparesWindowsWithARecount(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t)
	token := w.append("a", clicksAt(knownTimes...)...) // one is late
	for name, windows := range map[string]window.Windows{"sliding": window.Sliding(10*time.Second, 5*time.Second), "sessions": window.Sessions(2 * time.Second)} {
		same, changed := counting(name), counting(name)
		if name == "sliding" {
			same, changed = frozen(same), frozen(changed)
		}
		same.Windows, changed.Windows = windows, windows
		changed.Folds = folding(name, func(n int, _ click) (int, error) { return n + 2, nil }).Folds
		livetest.Check(t, projector.Install(w.ctx, w.pool, window.New(same)))
		livetest.Check(t, w.runner(projection.Config{}, window.New(same)).catchUp(w.ctx, token))
		for want, cfg := range []window.Config[int]{same, changed} {
			subject, err := projector.Inspect(window.New(cfg))
			livetest.Check(t, err)
			found, err := new(viewcheck.Audits).Run(w.ctx, viewcheck.Log{Pool: w.pool, SafeHead: w.store.SafeHead}, []viewcheck.Subject{subject})
			livetest.Check(t, err)
			expect(t, name+" findings", len(found), want)
		}
	}
}

// A release before 1.0 has left late events out, and has stored no rule for them.
func TestEarlierWindowIsRebuiltOrFrozen(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		rule       window.LateRule
		rebuilding bool
		rows       string
	}{
		"counted":          {rule: window.CountLate, rows: "0=12/corrected 20=1/open"},
		"during a rebuild": {rule: window.CountLate, rebuilding: true, rows: "0=12/corrected 20=1/open"},
		"frozen":           {rule: window.Freeze, rows: "0=1 20=1/open"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := frozen(publishing("sales", nil))
			w := newFixture(t, window.New(cfg))
			token := w.append("a", clicksAt(1, 20, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2)...)
			livetest.Check(t, w.runner(projection.Config{}, window.New(cfg)).catchUp(w.ctx, token))
			if c.rebuilding {
				livetest.Check(t, admin.New(w.pool, "").As("test", "test").Rebuild(w.ctx, "sales"))
				for _, table := range []string{"sales", "sales_late", "_clock"} {
					livetest.Exec(t, w.pool, `INSERT INTO "sales_v1$next".`+table+" SELECT * FROM sales_v1."+table)
				}
			}
			livetest.Exec(t, w.pool, "UPDATE daybook.projection_versions SET fields = trim_array(fields, 1)")

			cfg.Late = c.rule
			view := window.New(cfg)
			livetest.Check(t, projector.Install(w.ctx, w.pool, view))
			subject, err := projector.Inspect(view)
			livetest.Check(t, err)
			found, err := new(viewcheck.Audits).Run(w.ctx, viewcheck.Log{Pool: w.pool, SafeHead: w.store.SafeHead}, []viewcheck.Subject{subject})
			livetest.Check(t, err)
			expect(t, "findings before the rebuild", len(found), 0)

			w.start(projection.Config{}, view)
			livetest.Until(t, w.pool, "no rebuild runs", "SELECT count(*) = 1 FROM daybook.projection_versions")
			reading, err := overview.Read(w.ctx, w.pool, "")
			livetest.Check(t, err)
			warned := slices.ContainsFunc(reading.Attention(), func(p overview.Problem) bool { return p.Kind == overview.LateEvents })
			expect(t, "warning of late events", warned, c.rule == window.Freeze)

			w.importClicks(clicksAt(3)...)
			expect(t, "rows", rowsOf(w, view, w.append("a", click{Key: "other", Second: 20})), c.rows)
			expect(t, "messages", w.messages("sales"), "0=1")

			cfg.Late = window.CountLate + window.Freeze - c.rule
			_, refused := errors.AsType[*projection.ShapeError](projector.Install(w.ctx, w.pool, window.New(cfg)))
			expect(t, "the other rule is refused", refused, true)
		})
	}
}
