package projection

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func tallyWithAddedFold() View[string, tallyRow] {
	v := tallyView(1)
	v.Folds = append(v.Folds, On(ByStream, func(s tallyRow, e Event[removed]) tallyRow { return tallyRow{s.Sum + e.Payload.N} }))
	return v
}

func TestDefinitionGainsAFoldWhileOldCodeRuns(t *testing.T) {
	testscale.Long(t)
	d := deployTally(t, tallyView(1))
	changed := tallyWithAddedFold()
	d.owner.install(changed)
	d.owner.install(tallyView(1))            // an old replica may restart,
	d.wait(d.append("c", added{1}), changed) // and holds the lease again
	token := d.append("c", removed{100}, added{1})
	d.run(changed)
	d.wait(token, changed)
	if got := rowsOf(d.fixture, changed)["c"].Sum; got != 102 {
		t.Errorf("the sum is %d, want 102", got)
	}
}

func TestDefinitionGainsAFoldWithoutInstall(t *testing.T) {
	d := deployTally(t, tallyView(1))
	d.run(tallyWithAddedFold())
	livetest.Eventually(t, "the runner has started", func() bool { return len(d.storedBuilds()[0].Added) == 1 })
	d.append("c", removed{100})
	d.awaitSum(10, 110)
}

func TestDefinitionChangesThatNeedANewVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	moreTables := tallyHandlers(1)
	moreTables.Tables = []string{"tally", "totals"}
	for name, c := range map[string]struct {
		before, after Definition
		names         string
	}{
		"fold for a skipped event": {tallyView(1), tallyWithAddedFold(), "test.removed"},
		"fold removed":             {tallyWithAddedFold(), tallyView(1), "test.removed"},
		"table added":              {tallyHandlers(1), moreTables, "totals"},
	} {
		t.Run(name, func(t *testing.T) {
			d := deployTally(t, c.before)
			d.wait(d.append("c", removed{100}, added{1}), c.before)
			ctx := t.Context()
			for _, err := range []error{Check(ctx, d.pool, c.after), Install(ctx, d.owner.pool, c.after), d.runner(Config{}, c.after).Run(ctx)} {
				if e := mustBe[*ShapeError](t, err); !strings.Contains(e.Error(), c.names) {
					t.Errorf("the error does not name %s: %v", c.names, e)
				}
			}
		})
	}
}

func TestFirstVersionIsUnreadableUntilComplete(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, v := newFixture(t), tallyView(1)
	token := w.append("a", added{3})
	for range 2 { // the second time, its table was dropped
		w.install(v)
		if _, err := w.pool.Exec(t.Context(), tallySQL); !pgsql.Is(err, "DB008") {
			t.Errorf("reading the empty view gives %v, want DB008", err)
		}
		livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), token))
		if got := queryValue[int](w, tallySQL); got != 3 {
			t.Errorf("the sum is %d, want 3", got)
		}
		w.exec("DROP TABLE readmodels.tally_v1 CASCADE")
	}
}

func TestDefinitionCannotTakeTheNameOfATable(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.exec("CREATE SCHEMA readmodels; CREATE TABLE readmodels.tally (n int)")
	if err := Install(t.Context(), w.pool, tallyView(1)); !strings.Contains(fmt.Sprint(err), "rename that table") {
		t.Errorf("got %v, want advice to rename the table", err)
	}
}

func TestUnusedFoldCanBeReplaced(t *testing.T) {
	testscale.Long(t)
	before, after := tallyView(1), tallyWithAddedFold()
	before.Folds = append(before.Folds, On(ByStream, func(s tallyRow, _ Event[other]) tallyRow { return s }))
	d := deployTally(t, before)
	d.stop()
	d.deploy(after)
	d.append("c", removed{100})
	d.awaitSum(10, 110)

	before.Name, before.Inline, after.Name, after.Inline = "direct", true, "direct", true
	d.owner.install(before)
	mustBe[*ShapeError](t, Install(t.Context(), d.owner.pool, after))
}

func TestDefinitionMustKeepAnAdoptedInlinePredecessor(t *testing.T) {
	t.Parallel()
	w := newFixture(t, inlineTally(1))
	w.exec("DELETE FROM daybook.projection_versions")
	if err := Install(t.Context(), w.pool, tallyView(2)); !strings.Contains(fmt.Sprint(err), "keep passing its definition") {
		t.Errorf("got %v, want advice to keep the definition", err)
	}
	w.install(inlineTally(1), tallyView(2))
}

func TestDefinitionInstalledAgainAfterALateDeployment(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t, inlineTally(1))
	d, old := deployment{fixture: w}, w.withInline(inlineTally(1))
	w.install(inlineTally(2))
	w.exec("UPDATE daybook.projection_versions SET seen_until = (CASE version WHEN 1 THEN 'infinity' ELSE '-infinity' END)::timestamptz")
	switcher := versions.Switcher{Lease: time.Nanosecond}
	livetest.Eventually(t, "old replicas switch back", func() bool {
		_, err := switcher.Step(t.Context(), w.pool, d.storedBuilds())
		livetest.Check(t, err)
		return d.storedBuilds()[0].Role == versions.Active
	})
	old.append("a", added{1})
	w.install(inlineTally(2))
	w.wantTally(2)
}

func TestFirstBuildReportsItsRate(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t, tallyView(1))
	w.exec("UPDATE daybook.projection_versions SET target = 1000000")
	w.start(w.runner(Config{}, tallyView(1)))
	livetest.Eventually(t, "a rate is stored", func() bool {
		w.append("a", added{1})
		return queryValue[bool](w, "SELECT rate > 0 FROM daybook.projection_versions")
	})
}
