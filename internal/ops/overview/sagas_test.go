package overview_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga/admin"
)

func TestPausedInstancesDoNotHideStuckInstances(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	s.exec(consumer("saga-checkout", "saga", 1), consumer("saga-checkout-replies", "saga", 1))
	for n := range 21 {
		s.exec(instance(fmt.Sprint(n), "paused_at = now()"))
	}
	if got := s.read().Sagas[0]; got.Stuck != 0 || got.MoreStuck {
		t.Errorf("%+v, want exactly 0 stuck", got)
	}
	s.exec(instance("812", "awaits = ''"),
		`INSERT INTO timers (queue, name, due_at, visible_at) VALUES ('saga:checkout', '3:812:1:x', now() - interval '1 hour', now() - interval '1 hour')`)
	if got := fmt.Sprint(s.read().Problems); !strings.Contains(got, "at least 1 stuck instance") {
		t.Errorf("problems %s, want a lower bound", got)
	}
}

func TestStuckCountReportsLowerBound(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newSystem(t)
	s.exec(consumer("saga-checkout", "saga", 1), consumer("saga-checkout-replies", "saga", 1), `
INSERT INTO sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by)
SELECT 'checkout', n, 1, 1, 'flow', 'running', '{}', '', '', gen_random_uuid() FROM generate_series(1, 400) n`)
	want := func(stuck int, more bool) {
		t.Helper()
		if got := s.read().Sagas[0]; got.Stuck != stuck || got.MoreStuck != more {
			t.Errorf("%d stuck, more %v; want %d, %v", got.Stuck, got.MoreStuck, stuck, more)
		}
	}
	const stick = `UPDATE sagas SET stuck = 'dead_letter', stuck_since = now() WHERE key::int <= `
	s.exec(stick + "57")
	want(57, false)
	s.exec(`INSERT INTO timers (queue, name, due_at, visible_at) VALUES ('saga:checkout', '3:400:1:x', now() - interval '1 hour', now() - interval '1 hour')`)
	want(58, false)
	s.exec(stick + "300")
	want(300, true)
	s.exec(stick + "400")
	want(400, false)
}

func TestEntryText(t *testing.T) {
	for _, c := range [][3]string{
		{"failed", "failed (attempts_exhausted): carrier: 503", "carrier: 503"},
		{"stuck", "dead_letter: failed (attempts_exhausted): carrier: 503", "carrier: 503"},
		{"stuck", "carrier: 503", "carrier: 503"},
		{"ignored", "the instance is under way already: order.placed", "the instance is already running: order.placed"},
	} {
		if got := overview.EntryText(admin.Entry{Kind: c[0], Text: c[1]}); got != c[2] {
			t.Errorf("%q: got %q, want %q", c[:2], got, c[2])
		}
	}
}
