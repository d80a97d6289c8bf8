package report

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// grace is how long a worker may fail before [Failures] returns it.
const grace = 10 * time.Second

// crashLoop is the number of restarts without progress that a single kill does not explain.
const crashLoop = 2

// Health describes a failing worker as a component that is degraded.
func (w Worker) Health() eventstore.Health {
	h := eventstore.Health{Component: strings.TrimSpace(string(w.Kind) + " " + w.Name), Ready: true, State: "degraded", Since: w.FailingSince}
	h.Reason = w.LastError.Error
	if w.LastError.IsRefusedLogin() {
		h.Reason += ": " + RestoreLogin
	} else if w.LastError.Cause.Remedy() != "" {
		h.Reason += ": " + w.LastError.Cause.Remedy()
	}
	return h
}

// Failures returns the health of the workers that have failed for ten seconds, in any live process. It lists each task
// once. A further part reports processes that keep dying. Unless a worker is failing, it costs one small statement.
func Failures(ctx context.Context, db pgsql.DB, schema string) (parts []eventstore.Health, err error) {
	var failing bool
	var restarts int
	err = db.QueryRow(ctx, pgsql.Expand(anyFailingSQL, schema)).Scan(&failing, &restarts)
	if restarts >= crashLoop {
		parts = append(parts, eventstore.Health{
			Component: "workers", Ready: true, State: "degraded",
			Reason: fmt.Sprintf("a process has died %d times without progress: run `daybook status`, and read its last output", restarts),
		})
	}
	if err != nil || !failing {
		return parts, err
	}
	all, err := Read(ctx, db, schema)
	listed := map[string]bool{}
	for _, p := range all {
		for _, w := range p.Workers {
			if p.State != Alive || !w.Failing() || time.Since(w.FailingSince) < grace {
				continue
			}
			if h := w.Health(); !listed[h.Component] {
				listed[h.Component], h.Reason = true, fmt.Sprintf("in process %s/%d: %s", p.Host, p.PID, h.Reason)
				parts = append(parts, h)
			}
		}
	}
	return parts, err
}

const anyFailingSQL = `
SELECT EXISTS (SELECT FROM {schema}.processes
                WHERE CASE WHEN expires_at > clock_timestamp() THEN workers @? '$[*] ? (@.state != "standby" && @.state != "ended").failing_since' END),
       (SELECT coalesce(max(s.restarts), 0) FROM (` + registry.LeasesSQL + `) s WHERE s.owner IS NOT NULL)`
