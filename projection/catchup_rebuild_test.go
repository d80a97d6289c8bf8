package projection

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
)

func TestCatchUpFinishesARebuildOfTheSameVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	segmented := tallyView(1)
	segmented.Segments = 3
	for name, c := range map[string]struct {
		projection Definition
		table      string
	}{
		"view":     {tallyView(1), "readmodels.tally_v1"},
		"segments": {segmented, "readmodels.tally_v1"},
		"handlers": {tallyHandlers(1), "tally_v1.tally"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t, c.projection)
			first := w.append("a", added{1})
			second := w.append("b", added{10})
			third := w.append("a", added{100})
			r := w.runner(Config{}, c.projection)
			livetest.Check(t, r.CatchUp(t.Context(), second))
			for i, step := range []struct {
				to   eventstore.Token
				want int
			}{{second, 11}, {first, 11}, {third, 111}} {
				w.exec("UPDATE " + c.table + " SET sum = 5000")
				livetest.Check(t, versions.Rebuild(t.Context(), w.pool, "daybook", "tally"))
				livetest.Check(t, r.CatchUp(t.Context(), step.to))
				if got := queryValue[int](w, tallySQL); got != step.want {
					t.Fatalf("step %d: the sum is %d, want %d", i, got, step.want)
				}
			}
		})
	}
}

func TestCatchUpFinishesInlineAndScopedRebuilds(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	inline := inlineTally(1)
	scoped := counts("scoped")
	w := newFixture(t, inline, scoped).withInline(inline)
	first := w.append("a", added{1})
	last := w.append("a", added{10})

	livetest.Check(t, w.runner(Config{}, scoped).CatchUp(t.Context(), last))
	w.exec("UPDATE readmodels.scoped_v1 SET sum = 5000")
	ops := admin.New(w.pool, "daybook")
	livetest.Check(t, ops.StartRebuildScope(t.Context(), "scoped", admin.Scope{Stream: "test-a"}))
	livetest.Check(t, w.runner(Config{}, scoped).CatchUp(t.Context(), first))
	if got := rowsOf(w, scoped)["a"].Sum; got != 11 {
		t.Errorf("the rebuilt stream has the sum %d, want 11", got)
	}

	w.exec("UPDATE readmodels.tally_v1 SET sum = 5000")
	livetest.Check(t, versions.Rebuild(t.Context(), w.pool, "daybook", "tally"))
	livetest.Check(t, w.runner(Config{}, inline).CatchUp(t.Context(), first))
	w.wantTally(1)
}

func TestCatchUpReportsABlockedRebuild(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := tallyView(1)
	failing := tallyView(1, func(Event[added]) { panic("unsupported amount") })
	w := newFixture(t, view)
	token := w.append("a", added{1})
	livetest.Check(t, w.runner(Config{}, view).CatchUp(t.Context(), token))
	for _, cfg := range []Config{{Attempts: 1}, {Attempts: 1, OnFailure: Stop}} {
		livetest.Check(t, versions.Rebuild(t.Context(), w.pool, "daybook", "tally"))
		if err := w.runner(cfg, failing).CatchUp(t.Context(), token); err == nil || !strings.Contains(err.Error(), "is blocked") {
			t.Errorf("OnFailure %v: got %v, want a blocked rebuild", cfg.OnFailure, err)
		}
		if cfg.OnFailure != Stop { // a new runner retries a stopped build, but no dead letter
			livetest.Check(t, versions.Rebuild(t.Context(), w.pool, "daybook", "tally"))
		}
		livetest.Check(t, w.runner(cfg, view).CatchUp(t.Context(), token))
	}
}
