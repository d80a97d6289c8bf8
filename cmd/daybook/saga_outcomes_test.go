package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/saga/admin"
)

func TestSagasByOutcome(t *testing.T) {
	t.Parallel()
	d := newSagaFixture(t)
	d.exec(`INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, ended_at) VALUES
		('checkout', 'old', 1, 1, 'process', 'compensated', '{"extra":{"outcome:":"fault stock"}}', '', '', gen_random_uuid(), '2026-01-02T02:30:00Z'),
		('checkout', 'new', 1, 1, 'process', 'compensated', '{"extra":{"outcome:":"fault pay"}}', '', '', gen_random_uuid(), now()),
		('checkout', 'poor', 1, 1, 'process', 'compensated', '{"extra":{"outcome:":"refusal pay"}}', '', '', gen_random_uuid(), now())`)
	out := d.run("list", "checkout", "--outcome", "fault", "--since", "2026-01-02T02:00", "--until", "2026-01-02T03:00")
	if wantContains(t, out, "OUTCOME", "stock  2026-01-02T02:30:00Z"); strings.Count(out, "\n") != 2 {
		t.Errorf("want one instance:\n%s", out)
	}
	var page admin.Page
	err := json.Unmarshal([]byte(d.run("list", "checkout", "--newest", "--limit", "1", "-o", "json")), &page)
	if err != nil || len(page.Sagas) != 1 || page.Sagas[0].Outcome != admin.OutcomeRefusal || page.Sagas[0].OutcomeStep != "pay" {
		t.Errorf("got %+v, %v; want the refusal", page, err)
	}
	d.wantError(1, "--since", "list", "checkout", "--since", "yesterday")
	d.wantError(1, "--outcome is empty", "list", "checkout", "--outcome", "")

	reading, err := overview.Read(t.Context(), d.pool, "")
	if err != nil {
		t.Fatal(err)
	}
	var status strings.Builder
	if err := printSagaCounts(&status, "", reading.Sagas, reading.At); err != nil {
		t.Fatal(err)
	}
	wantContains(t, strings.Join(strings.Fields(status.String()), " "), "checkout 3 in 1h 1 1 1 0 0 pay (1)", "daybook saga list SAGA --outcome fault")
}
