package overview_test

import "testing"

func TestResumedProjectionHasLeaseGracePeriod(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	const ( // a time in the future stays recent however slowly the test runs
		deployed   = `UPDATE projection_versions SET seen_until = now() + interval '1 hour';`
		resumed    = `UPDATE consumers SET since = now() + interval '1 hour';`
		revoked    = `UPDATE segments SET owner = '', expires_at = '-infinity';`
		rolledBack = `UPDATE projection_versions SET retired_at = now() + interval '1 hour' WHERE version = 2;`
	)
	for _, c := range []struct{ name, setup, want string }{
		{"resume", deployed + revoked + resumed, "running"},
		{"rollback", deployed + revoked + rolledBack, "running"},
		{"resume without a process", revoked + resumed, "no worker"},
		{"rollback without a process", revoked + rolledBack, "no worker"},
		{"leases never taken", deployed + revoked, "no worker"},
		{"shutdown after a resume", deployed + resumed, "no worker"},
	} {
		s.exec(`DELETE FROM consumers`, build(1, "active", "auto"), build(2, "retired", "rejected"), died("true"), c.setup)
		if got := s.read().Consumers[0].State; string(got) != c.want {
			t.Errorf("%s: state %q, want %q", c.name, got, c.want)
		}
	}
}
