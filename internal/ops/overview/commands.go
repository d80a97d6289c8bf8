package overview

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/ops/commandadmin"
	"github.com/daybook-go/daybook/internal/pg/eventlog"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/queue"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

// retryingCommands describes the asynchronous commands of one type that are being retried.
type retryingCommands struct {
	commandType, reason string    // the reason is the most recent error
	count, failures     int       // failures is the highest of any command
	accepted, since     time.Time // of the oldest; accepted leaves out the commands in the table
	more                bool      // count is a lower bound
}

func (r *reader) readRetrying(ctx context.Context) (err error) {
	rows, _ := r.pool.Query(ctx, pgsql.Expand(r.withoutPaused(retryingSQL(r.outsideTable())), r.Schema), maxCounted)
	r.retrying, err = bulk.Collect(rows, func(c *retryingCommands) []any {
		return []any{&c.commandType, &c.reason, &c.count, &c.failures, &c.accepted, &c.since}
	})
	for _, w := range r.waiting {
		if w.Cause != queue.ForRetry {
			continue
		}
		i := slices.IndexFunc(r.retrying, func(c retryingCommands) bool { return c.commandType == w.Type })
		if i < 0 {
			i = len(r.retrying)
			r.retrying = append(r.retrying, retryingCommands{commandType: w.Type, reason: w.Reason})
		}
		c := &r.retrying[i]
		c.count += w.Failing
		c.failures = max(c.failures, w.Failures)
		c.since = backoff.Earliest(c.since, w.FailingSince)
		c.more = w.Partial
	}
	return err
}

// retryingSQL reads the first commands after the dispatcher's checkpoint that meet a further condition. The dispatcher of
// an earlier release keeps its retries there.
func retryingSQL(condition string) string {
	return `
SELECT type, (array_agg(left(reason, 1000) ORDER BY changed_at DESC))[1], count(*), max(failures), min(accepted_at), min(failing_since)
  FROM (SELECT DISTINCT id FROM (
         SELECT id, tenant, first_position FROM ` + eventlog.CommandsSQL("o.id, o.tenant, o.first_position", registry.DispatcherCheckpointSQL) + ` o
          ORDER BY first_position LIMIT $1) m WHERE {served}` + condition + `) m,
       LATERAL (SELECT * FROM {schema}.operations o WHERE o.id = m.id AND failing_since IS NOT NULL AND finished_at IS NULL LIMIT 1) o
 GROUP BY type ORDER BY type`
}

// checkRetrying reports the commands that the dispatcher c is retrying, and whether they explain its lag.
func (r *Reading) checkRetrying(c Consumer) (explained bool) {
	for _, t := range r.retrying {
		about := c.problem(r.age(t.since))
		about.Detail = t.reason
		about.Subject.CommandType = t.commandType
		commands := count(t.count, "command")
		if t.more {
			commands = "at least " + commands
		}
		lasting := about.Age >= retryGrace || retry.Policy{}.Exhausted(t.failures)
		r.report(about, escalate(lasting, Info, escalate(about.Age >= longLimit, Warning, Critical)), CommandsRetrying,
			fmt.Sprintf("%s is retrying %s of type %s, the oldest for %s.", c.title(), commands, t.commandType, Span(about.Age)),
			"Restore the service that the handler calls, or fix the handler. The commands continue by themselves until their retries are used up.")
		explained = explained || c.unexplained.Age < r.age(t.accepted)+lagLimit
	}
	return explained
}

func (r *reader) readFailedCommands(ctx context.Context) (err error) {
	r.failedCommands, err = commandadmin.Admin{DB: r.pool, Schema: r.Schema}.Failures(ctx)
	return r.tolerate(err, "failed_commands", "command_actions")
}

func (r *Reading) checkFailedCommands() {
	f := r.failedCommands
	if f.Count == 0 {
		return
	}
	summary := fmt.Sprintf("An asynchronous command of type %s has failed for good.", f.Newest.Type)
	remedy := "Fix the cause, then run " + suggest("daybook command retry %s", f.Newest.ID) + ", or give it up with `daybook command cancel`."
	if f.Count > 1 {
		summary = fmt.Sprintf("%d asynchronous commands have failed for good, the latest of type %s.", f.Count, f.Newest.Type)
		remedy = "See the errors with `daybook command list --state failed`, fix the cause, then retry or cancel each."
	}
	r.report(Problem{Detail: f.Newest.Error, Age: r.age(f.Oldest), failedType: f.Newest.Type}, Warning, CommandsFailed, summary, remedy)
}
