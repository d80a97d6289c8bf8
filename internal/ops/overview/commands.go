package overview

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

// checkRetrying reports the commands that the dispatcher c is retrying.
func (r *Reading) checkRetrying(c Consumer) {
	for _, w := range r.waiting {
		if w.Cause != queue.ForRetry {
			continue
		}
		about := c.problem(r.age(w.FailingSince))
		about.Detail = w.Reason
		about.Subject.CommandType = w.Type
		commands := count(w.Failing, "command")
		if w.Partial {
			commands = "at least " + commands
		}
		lasting := about.Age >= retryGrace || retry.Policy{}.Exhausted(w.Failures)
		r.report(about, escalate(lasting, Info, escalate(about.Age >= longLimit, Warning, Critical)), CommandsRetrying,
			fmt.Sprintf("%s is retrying %s of type %s, the oldest for %s.", c.title(), commands, w.Type, Span(about.Age)),
			"Restore the service that the handler calls, or fix the handler. The commands continue by themselves until their retries are used up.")
	}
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
	summary := fmt.Sprintf("A queued command of type %s has failed for good.", f.Newest.Type)
	remedy := "Fix the cause, then run " + suggest("daybook command retry %s", f.Newest.ID) + ", or give it up with `daybook command cancel`."
	if f.Count > 1 {
		summary = fmt.Sprintf("%d queued commands have failed for good, the latest of type %s.", f.Count, f.Newest.Type)
		remedy = "See the errors with `daybook command list --state failed`, fix the cause, then retry or cancel each."
	}
	r.report(Problem{Detail: f.Newest.Error, Age: r.age(f.Oldest), failedType: f.Newest.Type}, Warning, CommandsFailed, summary, remedy)
}
