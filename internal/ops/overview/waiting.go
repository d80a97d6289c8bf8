package overview

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

// This file has the commands that wait in the table queued_commands, which the dispatcher's checkpoint does not show.

// WaitCauses lists the keys of Reading.WaitingCommands. A running command counts under the cause of its lane's waits.
var WaitCauses = []queue.Cause{queue.ForWorker, queue.ForRetry, queue.ForBreaker, queue.ForReceiver, queue.ForLimit, queue.ForResume, queue.ForHandler, queue.ForTenant}

// typeWait describes the commands of one type that wait for one cause, in all tenants. The fields of its Group are those
// of the tenant that has waited longest, apart from the numbers of commands and failures.
type typeWait struct {
	queue.Group
	tenants    int
	lastTenant string // of the latest group that was added
}

func (r *reader) readWaiting(ctx context.Context) error {
	table := queue.Table{Schema: r.Schema}
	waits, err := table.ReadWaits(ctx, r.pool)
	if err != nil {
		return r.tolerate(err, "queued_commands", "command_lanes", "command_types")
	}
	r.waiting = combineWaits(waits)
	r.pauses, err = r.readPauses(ctx)
	return err
}

// reportedCause returns the one of WaitCauses under which a group is reported.
func reportedCause(g queue.Group) queue.Cause {
	switch {
	case g.Cause == queue.ForBudget:
		return queue.ForRetry
	case g.Cause != queue.Running:
		return g.Cause
	case !g.PausedAt.IsZero():
		return queue.ForResume
	case !g.OpenedAt.IsZero():
		return queue.ForBreaker
	case g.Failing > 0:
		return queue.ForRetry
	case g.Concurrency > 0 || g.PerSecond > 0:
		return queue.ForLimit
	}
	return queue.ForWorker
}

// combineWaits joins the groups by type and reported cause. The commands that were not counted go to the partial groups.
func combineWaits(waits queue.Waits) (all []typeWait) {
	uncounted := waits.Total
	for _, g := range waits.Groups {
		uncounted -= g.Count
		g.Cause = reportedCause(g)
		i := slices.IndexFunc(all, func(w typeWait) bool { return w.Type == g.Type && w.Cause == g.Cause })
		if i < 0 {
			all = append(all, typeWait{Group: g, tenants: 1, lastTenant: g.Tenant})
		} else {
			all[i].add(g)
		}
	}
	var partial []*typeWait
	for i := range all {
		if all[i].Partial {
			partial = append(partial, &all[i])
		}
	}
	for _, w := range partial {
		w.Count += uncounted / int64(len(partial))
	}
	return all
}

func (w *typeWait) add(g queue.Group) {
	earlier := w.Group
	if g.Oldest.Before(w.Oldest) {
		w.Group = g
	}
	if g.Tenant != w.lastTenant {
		w.tenants++
	}
	w.lastTenant = g.Tenant
	w.Count = earlier.Count + g.Count
	w.Newest = slices.MaxFunc([]time.Time{earlier.Newest, g.Newest}, time.Time.Compare)
	w.Partial = earlier.Partial || g.Partial
	w.Failing = earlier.Failing + g.Failing
	w.Failures = max(earlier.Failures, g.Failures)
	w.FailingSince = backoff.Earliest(earlier.FailingSince, g.FailingSince)
	w.Reason = cmp.Or(w.Reason, earlier.Reason, g.Reason)
}

func (r *Reading) backlogOf(w typeWait) Backlog {
	return Backlog{Count: w.Count, Age: r.age(w.Oldest), Estimated: w.Partial}
}

// addWaiting adds the waiting commands to the lag of the dispatcher c, except those of paused tenants.
func (r *Reading) addWaiting(c *Consumer) {
	c.unexplained = c.Lag
	c.unintended = c.Lag
	r.WaitingCommands = map[queue.Cause]Backlog{}
	for _, w := range r.waiting {
		lag, sum := r.backlogOf(w), r.WaitingCommands[w.Cause]
		sum.add(lag)
		r.WaitingCommands[w.Cause] = sum
		if w.Cause == queue.ForTenant {
			continue
		}
		c.waiting += lag.Count
		c.Lag.add(lag)
		c.Segments[0].Lag.add(lag)
		if w.Cause != queue.ForLimit && w.Cause != queue.ForResume {
			c.unintended.add(lag)
		}
		if w.Cause == queue.ForWorker {
			c.unexplained.add(lag)
		}
	}
}

// UnintendedLag is c.Lag without the commands that a running dispatcher holds for a limit or a pause.
func (c Consumer) UnintendedLag() Backlog {
	if c.waiting == 0 || c.State != Running {
		return c.Lag
	}
	return c.unintended
}

// estimateWaiting returns when the commands of the dispatcher c will have finished, from their number some seconds ago.
func (c Consumer) estimateWaiting(earlier Consumer, seconds float64) *CatchUp {
	gained := earlier.Lag.Count - c.Lag.Count
	if gained <= 0 {
		return &CatchUp{Never: true}
	}
	return &CatchUp{ETA: time.Duration(float64(c.Lag.Count) / float64(gained) * seconds * float64(time.Second))}
}

// checkWaiting reports what the commands of the running dispatcher c wait for, apart from retries and pauses.
func (r *Reading) checkWaiting(c Consumer) {
	for _, w := range r.waiting {
		lag, name := r.backlogOf(w), safetext.Shorten(w.Type, 80)
		about := Problem{Subject: c.problem(0).Subject, Age: lag.Age}
		about.Subject.CommandType = w.Type
		switch {
		case w.Cause == queue.ForBreaker:
			about.Subject.Tenant = w.Tenant
			about.Detail = w.Reason
			about.Age = r.age(w.OpenedAt)
			// The retries before the breaker opened may have been a warning already.
			lasting := lag.Age >= retryGrace || retry.Policy{}.Exhausted(w.Failures)
			r.report(about, escalate(lasting && about.Age < retryGrace, severityAfter(about.Age), Warning), BreakerOpen,
				fmt.Sprintf("The circuit breaker of command type %s%s has been open for %s, and holds %s.", name, w.describeTenants(), Span(about.Age), lag.describe("command")),
				"Restore the service that the handler calls, or fix the handler. One attempt runs every second, and the first success closes the breaker. "+
					"If it has a quota, declare that with bus.Limit. If the type serves several receivers and only some are down, name them with bus.Receiver.")
		case w.Cause == queue.ForReceiver && lag.Age >= keepingUp:
			r.reportReceivers(about, w)
		case w.Cause == queue.ForHandler:
			about.effect = fmt.Sprintf("%s of type %s cannot run", lag.describe("command"), name)
			r.report(about, severityAfter(about.Age), HandlerMissing,
				fmt.Sprintf("No running process can run %s of type %s, the oldest from %s ago.", lag.describe("command"), name, Span(lag.Age)),
				"Start a process that has the Workers role, the handler, and code that can read these commands. They fail when Commands.WaitForHandler has passed (2 minutes by default), unless their type is paused.")
		case w.Cause == queue.ForLimit && lag.Age >= keepingUp:
			summary := fmt.Sprintf("The limit of command type %s (%s) holds %s, the oldest from %s ago", name, w.describeLimit(), lag.describe("command"), Span(lag.Age))
			// One batch is what a limit is for. Commands that keep arriving behind it are late.
			late := lag.Age >= lagLimit && w.Newest.Sub(w.Oldest) >= lagLimit/2
			if late {
				summary += ", and more have kept arriving"
			}
			r.report(about, escalate(late, Info, Warning), CommandsLimited, summary+".",
				"If `daybook command list --state running` shows calls that do not end, restore the service that they call. Otherwise, if the limit is too low, raise it."+withFollowers)
		}
	}
}

// reportReceivers reports the commands that are set aside. It includes the retries of their type, because each probe moves
// a command there, and only those have an error.
func (r *Reading) reportReceivers(about Problem, w typeWait) {
	lag := r.backlogOf(w)
	for _, o := range r.waiting {
		if o.Type == w.Type && o.Cause == queue.ForRetry {
			lag.add(r.backlogOf(o))
			about.Detail = o.Reason
		}
	}
	about.Subject.Tenant = w.Tenant
	about.explains = func(p Problem) bool { return p.Kind == CommandsRetrying && p.Subject.CommandType == w.Type }
	r.report(about, escalate(lag.Age >= lagLimit, Info, Warning), BreakerOpen,
		fmt.Sprintf("Receivers of command type %s%s are down or slow, which holds %s, the oldest from %s ago. Any other receivers are served.",
			safetext.Shorten(w.Type, 80), w.describeTenants(), lag.describe("command"), Span(lag.Age)),
		"Find them by the targets and errors in "+suggest("daybook command list --type %s", w.Type)+
			". Restore them, or let the handler return bus.Refuse for one that is gone.")
}

// withFollowers ends the remedies of problems that count the commands behind those of a type.
const withFollowers = " Later commands of their targets wait too, whatever their types, and are counted."

// severityAfter returns the severity of a fault that may pass by itself.
func severityAfter(age time.Duration) Severity {
	return escalate(age >= retryGrace, Info, escalate(age >= longLimit, Warning, Critical))
}

func (w typeWait) describeTenants() string {
	switch {
	case w.Tenant == "":
		return ""
	case w.tenants > 1:
		return fmt.Sprintf(" for tenant %s and %s", w.Tenant, count(w.tenants-1, "other"))
	}
	return " for tenant " + w.Tenant
}

func (w typeWait) describeLimit() string {
	var bounds []string
	if w.Concurrency > 0 {
		bounds = append(bounds, fmt.Sprintf("%d at a time", w.Concurrency))
	}
	if w.PerSecond > 0 {
		bounds = append(bounds, fmt.Sprintf("%.4g per second", w.PerSecond))
	}
	return strings.Join(bounds, ", ")
}

// pausedType is a paused command type. actor and reason are empty if the pause has no record.
type pausedType struct {
	queue.Pause
	actor, reason string
}

func (r *reader) readPauses(ctx context.Context) (all []pausedType, err error) {
	pauses, err := queue.Table{Schema: r.Schema}.Pauses(ctx, r.pool)
	if err != nil || len(pauses) == 0 {
		return nil, err
	}
	records, err := commandadmin.Admin{DB: r.pool, Schema: r.Schema}.LastPauses(ctx)
	for _, p := range pauses {
		paused := pausedType{Pause: p}
		if i := slices.IndexFunc(records, func(o commandadmin.PauseRecord) bool { return o.Type == p.Type }); i >= 0 {
			paused.actor = records[i].Actor
			paused.reason = records[i].Reason
		}
		all = append(all, paused)
	}
	return all, r.tolerate(err, "command_actions")
}

func (r *Reading) checkPausedTypes() {
	for _, p := range r.pauses {
		about := Problem{Subject: Subject{CommandType: p.Type}, Detail: p.reason, Age: r.age(p.Since)}
		summary := fmt.Sprintf("Command type %s was paused %s ago", safetext.Shorten(p.Type, 80), Span(about.Age))
		if p.actor != "" {
			summary += " by " + safetext.Shorten(p.actor, 80)
		}
		var held Backlog
		if i := slices.IndexFunc(r.waiting, func(w typeWait) bool { return w.Type == p.Type && w.Cause == queue.ForResume }); i >= 0 {
			held = r.backlogOf(r.waiting[i])
			summary += ", which holds " + held.describe("command")
		}
		remedy := "Resume it with " + suggest("daybook command resume %s --reason WHY", p.Type) + "." + withFollowers
		if held.Age >= retentionNotice {
			remedy += " Waiting commands also delay the expiry of idempotency keys."
		}
		r.report(about, escalate(min(held.Age, about.Age) >= lagLimit, Info, Warning), WorkPaused, summary+".", remedy)
	}
}
