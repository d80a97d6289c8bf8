package overview_test

import (
	"fmt"
	"strings"
	"testing"
)

// inlineView is deployed, and has no queued events.
func inlineView(version int, role string) string {
	return consumer("orders", "inline", version) + fmt.Sprintf(`;
DELETE FROM projection_versions WHERE version = %[1]d;
INSERT INTO projection_versions (consumer, version, role, tracked, seen_until) VALUES ('orders', %[1]d, '%s', true, now() + interval '1 hour')`, version, role)
}

func TestInlineViewsThatAreNotKeptUpToDate(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.exec(events(10), strings.Replace(events(1), "now() - interval '1 hour'", "now() + interval '1 hour'", 1))
	const old, recent = 5, 11 // positions
	queued := func(version, position int) string {
		return fmt.Sprintf(`INSERT INTO projection_pending VALUES ('orders', %d, %d)`, version, position)
	}
	set := func(version int, columns string) string {
		return fmt.Sprintf(`UPDATE projection_versions SET %s WHERE version = %d`, columns, version)
	}
	const fails, outdated = `problem = 'inline: secret'`, `problem = 'inline: waiting for a process with newer code'`
	gone, retired := set(2, `seen_until = now() - interval '1 hour'`), inlineView(1, "retired")
	for name, c := range map[string]struct {
		setup []string
		want  string // the first problem, or "" if none needs attention
	}{
		"no worker and no queue": {[]string{gone, retired, set(1, `seen_until = '-infinity'`), queued(1, old)}, ""},
		"queue is drained":       {[]string{queued(2, recent)}, ""},
		"queue is not drained":   {[]string{queued(2, old)}, "critical: Projection orders v2 is 1h behind (7 events). Its queued events"},
		"no worker":              {[]string{gone, queued(2, old)}, "critical: Projection orders v2 has had no worker for 1h."},
		"fold fails":             {[]string{queued(2, recent), set(2, fails)}, "critical: Projection orders v2 is out of date. It fails on an event."},
		"new code is due":        {[]string{queued(2, recent), set(2, outdated)}, ""},
		"new code is missing":    {[]string{queued(2, old), set(2, outdated)}, "critical: Projection orders v2 has been waiting for newer code for 1h. Deploy"},
		"rollout":                {[]string{retired, queued(1, old), set(1, outdated)}, ""},
		"rollback under way":     {[]string{gone, retired, queued(2, recent), queued(1, recent)}, ""},
		"rollback is stuck":      {[]string{gone, retired, queued(1, old)}, "critical: Projection orders v2 has had no worker for 1h."},
		"rollback fails":         {[]string{gone, retired, queued(1, old), set(1, fails)}, "critical: Projection orders v2 has had no worker for 1h."},
	} {
		s.exec(append([]string{`DELETE FROM consumers; DELETE FROM projection_pending`, inlineView(2, "active")}, c.setup...)...)
		var got string
		if p := s.read().Attention(); len(p) > 0 {
			got = fmt.Sprintf("%s: %s %s", p[0].Severity, p[0].Summary, p[0].Remedy)
		}
		if !strings.HasPrefix(got, c.want) || c.want == "" && got != "" || strings.Contains(got, "secret") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
