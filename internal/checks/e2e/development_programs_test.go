package e2e_test

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/preflight"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// migrateAs migrates as one build of a program. Between the calls, the records have these names instead of the test's.
func (w *workbench) migrateAs(program, build string, register ...func(*daybook.App)) error {
	rename := func(field, from, to string) {
		livetest.Exec(w.t, w.pool, `
UPDATE daybook.shapes SET record = replace(record::text, format('"%s": "%s"', $1::text, $2::text), format('"%s": "%s"', $1, $3::text))::jsonb
 WHERE scope = 'development'`, field, from, to)
	}
	rename("program", program, preflight.MainPackage())
	defer rename("program", preflight.MainPackage(), program)
	rename("build", build, report.BuildID())
	defer rename("build", report.BuildID(), build)
	app := daybook.New(w.pool, w.cfg)
	defer app.Close()
	for _, r := range register {
		r(app)
	}
	return app.Migrate(w.t.Context())
}

// onlyRunning makes one process of a build the only one that runs.
func (w *workbench) onlyRunning(build string) {
	livetest.Exec(w.t, w.pool, "DELETE FROM daybook.processes")
	livetest.Exec(w.t, w.pool, `
INSERT INTO daybook.processes (id, host, pid, build, version, roles, started_at, seen_at, expires_at, workers, skew)
VALUES ('other', 'elsewhere', 77, $1, '', '{}', now(), now(), now() + interval '1 day', '[]', '0')`, build)
}

func TestDevelopmentKeepsWhatAnotherProgramRunsOn(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorkbench(t)
	w.cfg.Accept = []string{"tag-undeclared"}
	w.restart(withOrders)
	w.place("1")
	w.app.Close()
	notes := func(written eventstore.AnyEventType) func(*daybook.App) {
		return func(app *daybook.App) {
			daybook.Aggregate(app, aggregate.Define("note", func(n int, _ any) int { return n }, eventstore.NewCatalog(written)))
		}
	}
	claiming := func(key string) func(*daybook.App) {
		return notes(eventstore.TypeOf[inWords]("note.written", eventstore.Claims(eventstore.UniqueKey{Name: key}, func(e inWords) string { return e.Words })))
	}
	checkout := running(apptest.CheckoutSaga("checkout", 2))
	service := func(build string, factor int64) {
		t.Helper()
		livetest.Check(t, w.migrateAs("service", build, withOrders, projecting(timesView(2, false, factor)), checkout, claiming("words")))
	}
	const amount = "SELECT amount FROM readmodels.amounts_v2"
	service("service 1", 2)
	w.onlyRunning("service 1")

	for want, outdated := range map[string]func(*daybook.App){
		`projection "amounts" (it lacks version 1)`: projecting(timesView(1, false, 1)),
		`projection "amounts" (it has `:             projecting(orderRows(2, false, func(int64) inWords { return inWords{} })),
		`saga "checkout" (it has version 2`:         running(apptest.CheckoutSaga("checkout", 1)),
		`aggregate "note" (it lacks`:                claiming("text"),
	} {
		apptest.WantError(t, w.migrateAs("script", "script 1", withOrders, outdated), `process 77 on host "elsewhere"`, want, "from the same code")
		w.want(amount, "1000")
	}

	t.Log("a script with an old fold and without the unique key changes neither")
	script := func() {
		t.Helper()
		livetest.Check(t, w.migrateAs("script", "script 1", withOrders, projecting(timesView(2, false, 1)), checkout, notes(eventstore.TypeOf[inWords]("note.written"))))
	}
	script()
	w.want(amount, "1000")
	w.want("SELECT name FROM daybook.tagged_types", "words")

	t.Log("the service follows an edit while the script runs")
	w.onlyRunning("script 1")
	service("service 2", 3)
	w.want(amount, "1500")
	for _, want := range []string{"did not rebuild what another program is running on", "restart that program"} {
		if !strings.Contains(w.log.String(), want) {
			t.Errorf("the log lacks %q:\n%s", want, &w.log)
		}
	}

	t.Log("the same build of the service restores what the script has replaced between its runs")
	w.onlyRunning("unrelated")
	script()
	w.want(amount, "500")
	service("service 2", 3)
	w.want(amount, "1500")
	w.want("SELECT name FROM daybook.tagged_types", "words")
}
