package main

import (
	"testing"

	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func TestDropAndReinstallProjection(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for kind, install := range map[string]func(tillFixture) projection.Definition{
		"view": func(w tillFixture) projection.Definition { return w.install(1) },
		"window": func(w tillFixture) projection.Definition {
			livetest.Check(w.t, projector.Install(w.t.Context(), w.pool, hourly()))
			return hourly()
		},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			w := newTillFixture(t)
			const drop = "projection drop tills 1"
			build := func() {
				runner, err := projector.NewRunner(w.pool, w.store.Log(), projection.Config{}, install(w))
				livetest.Check(t, err)
				defer livetest.Start(t, runner.Run)()
				livetest.Until(t, w.pool, "the log is applied", "SELECT floor = 20 FROM daybook.segments")
				if sum := livetest.QueryValue[int](t, w.pool, "SELECT max(value) FROM readmodels.tills"); sum != 20 {
					t.Errorf("readers see %d, want 20", sum)
				}
			}
			build()
			livetest.Exec(t, w.pool, `UPDATE daybook.projection_versions SET seen_until = now() + interval '1 hour';
				INSERT INTO daybook.parked (consumer, version, sequence, partition, state, first_position, last_position) VALUES ('tills', 1, 'k', 0, 'parked', 1, 1)`)
			w.run(drop, exitRefused, "daybook projection pause tills")
			w.run("projection rebuild tills --no-wait", 0, "shadow")
			w.run("projection pause tills", 0, "paused")
			w.run(drop, exitRefused, "still deployed")
			livetest.Exec(t, w.pool, "UPDATE daybook.projection_versions SET seen_until = '-infinity'")
			w.run("status", 0, "daybook "+drop)

			tillFixture{t, livetest.RuntimeRole(t, w.pool, "daybook"), w.store}.run(drop, 1, "role that owns its tables")
			livetest.Exec(t, w.pool, "CREATE VIEW report AS SELECT * FROM readmodels.tills")
			w.run(drop, exitRefused, "view report depends on")
			livetest.Exec(t, w.pool, "DROP VIEW report")

			if kind == "view" {
				w.run(drop, 0, "tills is deleted")
			} else if out := w.run(drop+" -o json", 0, ""); out != "[]\n" {
				t.Errorf("JSON %q, want an empty list", out)
			}
			if left := livetest.QueryColumn[string](t, w.pool, `
				SELECT relname::text FROM pg_class WHERE relname LIKE 'tills%' UNION ALL SELECT nspname FROM pg_namespace WHERE nspname LIKE 'tills%'
				UNION ALL SELECT proname FROM pg_proc WHERE proname LIKE 'tills%'
				UNION ALL SELECT consumer FROM daybook.segments UNION ALL SELECT sequence FROM daybook.parked`); len(left) > 0 {
				t.Errorf("left behind: %q", left)
			}
			w.run("status", 0, "consumers   none")
			w.run("projection history tills", 0, "drop v1")
			build()
		})
	}
}

func TestDropRefusesAnActiveVersionThatIsNeeded(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newTillFixture(t)
	w.install(1)
	w.install(2)
	w.run("projection pause tills", 0, "paused")
	w.run("projection drop tills 1", exitRefused, "drop the other versions")
	livetest.Check(t, projector.Install(t.Context(), w.pool, balances("limits", true)))
	w.run("projection drop limits 3", exitRefused, "inline")
}
