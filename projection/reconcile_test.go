package projection

import (
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/livetest"
	"github.com/daybook-go/daybook/internal/pgsql"
)

func tallyWithAddedFold() View[string, tallyRow] {
	v := tallyView(1)
	v.Folds = append(v.Folds, On(ByStream, func(s tallyRow, e Event[removed]) tallyRow { return tallyRow{s.Sum + e.Payload.N} }))
	return v
}

func TestDefinitionGainsAFoldWhileOldCodeRuns(t *testing.T) {
	d := deployTally(t, tallyView(1))
	changed := tallyWithAddedFold()
	d.owner.install(changed)
	d.owner.install(tallyView(1))            // an old replica may restart,
	d.wait(d.append("c", added{1}), changed) // and holds the lease again
	token := d.append("c", removed{100}, added{1})
	d.run(changed)
	d.wait(token, changed)
	if got := rowsOf(d.world, changed)["c"].Sum; got != 102 {
		t.Errorf("the sum is %d, want 102", got)
	}
}

func TestDefinitionGainsAFoldWithoutInstall(t *testing.T) {
	d := deployTally(t, tallyView(1))
	d.run(tallyWithAddedFold())
	livetest.Eventually(t, "the runner has started", func() bool { return len(d.stored()[0].Added) == 1 })
	d.append("c", removed{100})
	d.sees(10, 110)
}

func TestDefinitionChangesThatNeedANewVersion(t *testing.T) {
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

func TestDefinitionOnAnOldLogIsUnreadableUntilComplete(t *testing.T) {
	t.Parallel()
	w, v := newWorld(t), tallyView(1)
	token := w.append("a", added{3})
	for range 2 { // the second time, its table was dropped
		w.install(v)
		if _, err := w.pool.Exec(t.Context(), tallySQL); !pgsql.Is(err, "DB008") {
			t.Errorf("reading the empty view gives %v, want DB008", err)
		}
		livetest.Check(t, w.runner(Config{}, v).CatchUp(t.Context(), token))
		if got := ask[int](w, tallySQL); got != 3 {
			t.Errorf("the sum is %d, want 3", got)
		}
		w.exec("DROP TABLE readmodels.tally_v1 CASCADE")
	}
}

func TestDefinitionCannotTakeTheNameOfATable(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec("CREATE SCHEMA readmodels; CREATE TABLE readmodels.tally (n int)")
	if err := Install(t.Context(), w.pool, tallyView(1)); !strings.Contains(fmt.Sprint(err), "rename that table") {
		t.Errorf("got %v", err)
	}
}
