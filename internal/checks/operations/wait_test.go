package operations

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// catchUp waits until the workers have done all that they can. Unlike App.WaitIdle, it accepts dead letters and commands
// that wait for a retry or are paused, and it waits for schedules and inboxes.
func (w *world) catchUp() {
	w.Helper()
	ctx, cancel := context.WithTimeout(w.Context(), livetest.Timeout)
	defer cancel()
	for _, s := range w.shops {
		poll := backoff.Exponential{Min: 10 * time.Millisecond, Max: 250 * time.Millisecond} // each look costs several queries
		for work := w.dueWork(s); work != ""; work = w.dueWork(s) {
			if !poll.Sleep(ctx) {
				w.Fatalf("%s: the workers do not catch up: %s", w.section, work)
			}
		}
	}
}

// dueWork describes one piece of work that needs neither an operator nor time, or returns "".
func (w *world) dueWork(s *shop) string {
	const endSQL = "SELECT daybook.log_end(0)"
	end := livetest.QueryValue[int64](w, s.pool, endSQL)
	if work := livetest.QueryColumn[string](w, s.pool, dueWorkSQL, w.outside.now()); len(work) > 0 {
		return fmt.Sprint(work)
	}
	status, err := s.store(w).Status(w.Context())
	livetest.Check(w, err)
	retired := livetest.QueryColumn[string](w, s.pool, "SELECT consumer || ' ' || version FROM daybook.projection_versions WHERE role = 'retired'")
	for _, c := range status.Consumers {
		behind := c.Positions > 0 && (!c.Oldest.IsZero() || c.Applied.IsZero())
		if behind && c.Kind != "dispatcher" && c.Kind != "inbox" && !slices.Contains(retired, fmt.Sprint(c.Consumer, " ", c.Version)) {
			return fmt.Sprintf("a consumer is behind: %+v", c)
		}
	}
	if topic := s.broker.backlog(s.inboxTopics()); topic != "" {
		return "an inbox has yet to read " + topic
	}
	// The consumers may have left work of the first kind. Work that passes between consumers extends the log.
	if work := livetest.QueryColumn[string](w, s.pool, dueWorkSQL, w.outside.now()); len(work) > 0 {
		return fmt.Sprint(work)
	}
	if status.Highest.After(status.SafeHead) || livetest.QueryValue[int64](w, s.pool, endSQL) != end {
		return "the log is growing"
	}
	return ""
}

// dueWorkSQL describes the due work, apart from unread events and messages. $1 is the shop's time.
var dueWorkSQL = `
SELECT 'erasure of ' || subject || ' at ' || phase FROM daybook.erasures WHERE completed_at IS NULL
UNION ALL SELECT 'build of ' || consumer || ' ' || problem FROM daybook.projection_versions WHERE role NOT IN ('active', 'retired')
UNION ALL SELECT 'queue of ' || consumer FROM daybook.projection_pending JOIN daybook.projection_versions USING (consumer, version) WHERE role = 'active'
UNION ALL SELECT 'mirror ' || mirror FROM daybook.mirror_marks WHERE changed_at IS NOT NULL AND tenant NOT IN (SELECT daybook.unmirrored_tenants())
UNION ALL SELECT 'verification of ' || consumer FROM daybook.projection_checks WHERE ended_at IS NULL
UNION ALL SELECT 'key ' || sequence || ' of ' || consumer FROM daybook.parked WHERE state <> 'parked'
UNION ALL SELECT 'redrive of ' || consumer FROM daybook.redrives WHERE state = 'running'
UNION ALL SELECT 'plan for ' || saga FROM daybook.saga_plans WHERE state = 'running'
UNION ALL SELECT 'input of ' || key FROM daybook.saga_inputs JOIN daybook.sagas USING (saga, key, run) WHERE paused_at IS NULL AND version > 0
UNION ALL SELECT format('timer %s in %s (visible at %s, owner %L, error %L)', name, queue, visible_at, owner, error)
            FROM daybook.timers WHERE due_at <= $1
             AND tenant NOT IN (SELECT name FROM daybook.tenants WHERE state = 'suspended')
             AND NOT (` + timers.IsHeldSQL("timers") + ` AND error COLLATE "C" IN (SELECT sequence FROM daybook.parked WHERE consumer = replace(queue, ':', '-')))
UNION ALL SELECT 'firing of ' || job FROM daybook.schedule_firings WHERE ended_at IS NULL
UNION ALL SELECT 'schedule for ' || name
            FROM (SELECT name FROM daybook.tenants WHERE state = 'active' UNION ALL SELECT '' FROM daybook.store WHERE NOT tenants) t
           WHERE name NOT IN (SELECT tenant FROM daybook.schedules WHERE next_slot > $1)
UNION ALL SELECT 'request to ' || action || ' a command' FROM daybook.command_actions WHERE result = ''
UNION ALL SELECT 'command ' || type FROM daybook.outbox m
           WHERE topic = 'commands' AND first_position > coalesce((SELECT min(floor) FROM daybook.segments WHERE consumer = 'commands'), 0)
             AND id NOT IN (SELECT id FROM daybook.operations WHERE finished_at IS NOT NULL OR retry_at > now() + interval '30 minutes')
             AND id NOT IN (SELECT command FROM daybook.saga_commands WHERE state <> 'sent')
UNION ALL SELECT 'waiting command ' || type FROM daybook.queued_commands
           WHERE due_at <= now() + interval '30 minutes' AND (line = 4 OR type NOT IN (SELECT type FROM daybook.command_types WHERE paused_at IS NOT NULL))`

// awaitService waits until the process has noticed that a refused operation has given the tenant back.
func (t *tenant) awaitService() {
	t.Helper()
	livetest.Eventually(t, "the tenant is served", func() bool {
		_, err := t.shop().accounts.Load(t.ctx(), "bob")
		return !errors.Is(err, eventstore.ErrTenantMoved)
	})
}

// awaitStart waits for the changes that a process makes as it starts. It sets the timers of all schedules, and releases
// the tenants that a restored shard holds.
func (s *shop) awaitStart(t *testing.T) {
	t.Helper()
	var h eventstore.Health
	livetest.Eventually(t, "the workers start", func() bool {
		h = s.Health(t.Context())
		return slices.ContainsFunc(h.Parts, func(part eventstore.Health) bool { return part.Component == "schedules" }) &&
			!slices.ContainsFunc(h.Parts, func(part eventstore.Health) bool { return part.State == "starting" })
	}, func() string { return fmt.Sprintf("%+v", h) })
	livetest.Until(t, s.pool, "no tenant is held", "SELECT NOT EXISTS (SELECT FROM daybook.tenants WHERE fence = 'held')")
}
