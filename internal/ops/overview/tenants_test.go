package overview_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Each step builds on the previous one.
func TestTenantProblems(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newSystem(t)
	state := func(state, age string) string {
		return fmt.Sprintf(`UPDATE tenants SET state = '%s', since = now() - interval '%s' WHERE name = 'acme'`, state, age)
	}
	commands := func(tenant string, n int) string {
		return messages("commands", n) + `; UPDATE outbox SET id = gen_random_uuid(), tenant = '` + tenant + `' WHERE id IS NULL`
	}
	const (
		enable = `SELECT "daybook"."enable_tenants"()`
		finish = `INSERT INTO operations (id, type, accepted_at, finished_at) SELECT id, 'charge', now(), now() FROM outbox WHERE tenant = 'bolt' ON CONFLICT DO NOTHING`
	)
	s.exec(enable, `INSERT INTO tenants (name, state, secret) VALUES ('acme', 'active', ''), ('bolt', 'active', ''), ('gone', 'deleted', '')`,
		consumer("commands", "dispatcher", 1), `UPDATE consumers SET source = 'topic commands'`)
	for _, step := range []struct{ sql, want, text string }{
		{`ALTER TABLE events_1 DISABLE TRIGGER check_tenant`, "critical tenants_unchecked", enable},
		{enable, "", ""},
		{`INSERT INTO tenant_moves (tenant, store_state) VALUES ('', 'leaving')`, "warning tenant_stuck", "This store is read-only"},
		{`DELETE FROM tenant_moves`, "", ""},
		{`DROP TRIGGER check_tenant ON events`, "critical tenants_unchecked", ""},
		{enable + ";" + state("draining", "-1 hour"), "info tenant_stuck", ""},
		{state("draining", "1 hour"), "warning tenant_stuck", "Tenant acme has been draining for 1h."},
		{state("leaving", "1 hour"), "critical tenant_stuck", "`daybook tenant move acme`"},
		{state("arriving", "1 hour"), "warning tenant_stuck", "Tenants.Adopt"},
		{state("deleting", "1 hour"), "warning tenant_stuck", "`daybook erasure list --tenant acme`"},
		{state("active", "0") + ";" + waiting("charge", "acme", 2) + ";" + failedTwice + ";" + job("report", "-1 hour", "0") + `; UPDATE schedules SET tenant = 'acme';
UPDATE queued_commands SET failing_since = recorded_at;
INSERT INTO saga_names (saga) VALUES ('checkout');
INSERT INTO timers (queue, name, tenant, due_at, visible_at, attempts) VALUES ('saga:checkout', 't', 'acme', now() - interval '1 hour', now() + interval '1 hour', 3);
INSERT INTO schedule_firings (job, tenant, slot, state, failures) VALUES ('report', 'acme', now() - interval '1 hour', 'retrying', 9)`,
			"critical commands_retrying, warning retrying, warning retrying, warning schedule_late", ""},
		{state("suspended", "1 hour") + ";" + commands("acme", 2), "info paused", "`daybook tenant resume acme --reason WHY`"},
		{commands("bolt", 3), "critical lag, info paused", "(3 events)"},
		{commands("bolt", 5100) + ";" + finish, "info paused", ""},
		{commands("bolt", 500), "critical lag, info paused", ""}, // beyond the rows that are counted
	} {
		s.exec(step.sql)
		var got []string
		problems := s.read().Problems
		for _, p := range problems {
			got = append(got, fmt.Sprint(p.Severity, " ", p.Kind))
		}
		if strings.Join(got, ", ") != step.want || !strings.Contains(fmt.Sprint(problems), step.text) {
			t.Errorf("%s:\ngot %v, want %q with %q", step.sql, problems, step.want, step.text)
		}
	}
}
