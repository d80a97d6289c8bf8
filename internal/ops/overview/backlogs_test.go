package overview_test

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/base/control"
)

func TestBacklogThatGrowsIsASuspicion(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.exec(build(1, "active", "auto"), `
INSERT INTO parked (consumer, version, sequence, partition, last_partition, state, first_position, last_position, queued)
VALUES ('orders', 1, '`+control.BacklogKey("acme", 0)+`', 0, 31, 'draining', 1, 1, 3000)`)
	if r := s.read(); len(r.Problems) != 1 || len(r.Attention())+len(r.Suspicions()) != 0 {
		t.Fatalf("got %+v, want a backlog that needs no attention", r.Problems)
	}
	s.exec(`
INSERT INTO processes (id, host, pid, build, version, roles, started_at, seen_at, expires_at, skew, workers)
VALUES ('web', 'web', 1, '', '', '{}', now(), now(), now() + interval '1 hour', '0',
        '[{"kind":"append","growing":[{"consumer":"orders","version":1,"tenant":"acme"}]}]')`)
	got := onlySuspicions(t, s.read())
	if len(got) != 1 || !strings.Contains(got[0].Summary, "for tenant acme (3000 events). This backlog has been growing.") || strings.Contains(got[0].Remedy, "by itself") {
		t.Errorf("got %+v, want a suspicion about the growth", got)
	}
}
