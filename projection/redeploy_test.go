package projection

import (
	"context"
	"log"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
)

func TestChecksWithoutAnAddedFold(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	for name, inline := range map[string]bool{"async": false, "inline": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			full := counts("reverted")
			full.Inline = inline
			old := full
			old.Folds = full.Folds[:1]
			w := newFixture(t, old)
			w.install(full)
			run := func(v Definition) func() {
				if inline {
					return w.start(w.runner(Config{}, v))
				}
				return w.start(w.runner(Config{}, v))
			}
			stop := run(old)
			w.wait(w.append("a", added{1}), old)
			livetest.Check(t, admin.New(w.pool, "").Repair(t.Context(), old.Name, "a"))
			c := checksOf(w, old)
			c.want("")
			stop()

			stop = run(full)
			w.wait(w.append("a", removed{1}), full)
			stop()
			key := "a"
			for _, key := range []*string{nil, &key} {
				if s := c.run(key); !strings.Contains(s.Error, `no fold for "test.removed"`) {
					t.Errorf("got %+v, want an error about the missing fold", s)
				}
			}
		})
	}
}

func TestRepairRefusesAnUnknownKey(t *testing.T) {
	t.Parallel()
	key := "unknown"
	if s := checksOf(centsPerKey(t, 1)).run(&key); !strings.Contains(s.Error, "neither a row nor") {
		t.Errorf("got %+v, want an error about the unknown key", s)
	}
}

func TestSwitchIsRetriedBeforeAWaitEnds(t *testing.T) {
	testscale.Long(t)
	d, next := deployTally(t, counts("tally")), tallyView(2)
	d.stop()
	d.owner.exec("CREATE MATERIALIZED VIEW mv AS SELECT sum FROM readmodels.tally")
	stop := d.deploy(next)
	d.awaitProblem("create it again after the switch")
	stop()
	d.owner.exec("DROP MATERIALIZED VIEW mv")
	d.run(next)
	livetest.Check(t, admin.New(d.pool, "").Wait(t.Context(), "tally", nil))
	d.awaitSum(20, 20)
}

// This test is not parallel, because it redirects the default logger.
func TestNewInlineHandlerLogsOneWarning(t *testing.T) {
	var out strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&out)
	p := Projection{Name: "growing", Version: 1, ForeignTables: true, Events: testEvents, Inline: true, Handlers: tallyHandlers(1).Handlers}
	w := newFixture(t, p)
	p.Handlers = append(p.Handlers, Handle(func(context.Context, pgx.Tx, Event[removed]) error { return nil }))
	w.install(p)
	w.install(p)
	if got := out.String(); strings.Count(got, "older replicas skip") != 1 || !strings.Contains(got, "test.removed") {
		t.Errorf("logged %q, want one warning that names the new type", got)
	}
}
