package window_test

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/ops/viewcheck"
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
		same.Windows, changed.Windows = windows, windows
		changed.Folds = folding(name, func(n int, _ click) (int, error) { return n + 2, nil }).Folds
		livetest.Check(t, projection.Install(w.ctx, w.pool, window.New(same)))
		livetest.Check(t, w.runner(projection.Config{}, window.New(same)).CatchUp(w.ctx, token))
		for want, cfg := range []window.Config[int]{same, changed} {
			subject, err := projection.Inspect(window.New(cfg))
			livetest.Check(t, err)
			found, err := new(viewcheck.Audits).Run(w.ctx, viewcheck.Log{Pool: w.pool, SafeHead: w.store.SafeHead}, []viewcheck.Subject{subject})
			livetest.Check(t, err)
			expect(t, name+" findings", len(found), want)
		}
	}
}

func TestRebuildCountsHistoryThatWasLate(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	cfg := counting("sales")
	cfg.Windows = window.Days(time.UTC)
	final := cfg
	final.HistoryAge = 1<<63 - 1
	w, now := newFixture(t, window.New(cfg)), time.Now().Unix()
	token := w.append("live", clicksAt(now, now)...)
	for day := range int64(10) {
		token = w.append("import", click{Second: now - (day+2)*86400})
	}
	state := func() (sum int, warned bool) {
		reading, err := overview.Read(w.ctx, w.pool, "")
		livetest.Check(t, err)
		for _, p := range reading.Attention() {
			warned = warned || p.Kind == overview.LateEvents
		}
		return livetest.QueryValue[int](t, w.pool, "SELECT sum(value)::int FROM readmodels.sales"), warned
	}
	livetest.Check(t, w.runner(projection.Config{}, window.New(final)).CatchUp(w.ctx, token))
	if sum, warned := state(); sum != 2 || !warned {
		t.Errorf("with final windows: %d sales, warning %t, want 2 and a warning", sum, warned)
	}
	w.start(projection.Config{}, window.New(cfg))
	livetest.Check(t, admin.New(w.pool, "").As("test", "test").Rebuild(w.ctx, "sales"))
	livetest.Until(t, w.pool, "the switch", "SELECT count(*) = 1 FROM daybook.projection_versions")
	rowsOf(w, window.New(cfg), w.append("import", click{Second: now - 20*86400}))
	if sum, warned := state(); sum != 13 || warned {
		t.Errorf("after a rebuild and another import: %d sales, warning %t, want 13 and no warning", sum, warned)
	}
}
