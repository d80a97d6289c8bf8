package overview_test

import (
	"fmt"
	"testing"

	"github.com/daybook-go/daybook/internal/ops/overview"
)

func TestManyLateEvents(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.exec(events(1), `
INSERT INTO events (position, id, stream_id, version, partition, type, data, recorded_at)
VALUES (2, gen_random_uuid(), 'a-1', 1, 0, 'placed', '', now() - interval '2 days'), (5000, gen_random_uuid(), 'a-1', 2, 0, 'placed', '', now())`,
		build(1, "active", "auto"), `UPDATE consumers SET fingerprint = 'handlers'; UPDATE projection_versions SET fields = '{days}'`,
		`CREATE SCHEMA orders_v1; CREATE TABLE orders_v1.orders_late (position bigint)`)
	severity := func() overview.Severity {
		for _, p := range s.read().Problems {
			if p.Kind == overview.LateEvents && p.Subject.Consumer == "orders" {
				return p.Severity
			}
		}
		return overview.OK
	}
	if got := severity(); got != overview.Info {
		t.Errorf("without a grant: %s, want info", got)
	}
	s.exec(`GRANT USAGE ON SCHEMA orders_v1 TO PUBLIC; GRANT SELECT ON orders_v1.orders_late TO PUBLIC`)
	for positions, want := range map[string]overview.Severity{
		"1, 0":              overview.OK,
		"5001, 5009":        overview.OK,
		"5001, 5010":        overview.Warning,
		"5000, 50000, 200":  overview.OK,
		"5000, 300000, 200": overview.Warning,
		"11, 20":            overview.Info,
	} {
		s.exec(fmt.Sprintf("DELETE FROM orders_v1.orders_late; INSERT INTO orders_v1.orders_late SELECT generate_series(%s)", positions))
		if got := severity(); got != want {
			t.Errorf("late events at %s: %s, want %s", positions, got, want)
		}
	}
}
