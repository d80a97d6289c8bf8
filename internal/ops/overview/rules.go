package overview

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/blocking"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/saga/admin"
)

// How long a condition may last before it needs attention.
const (
	workerGrace = 30 * time.Second // covers a restart
	stallLimit  = 30 * time.Second
	retryGrace  = 30 * time.Second // with the default policy, all five attempts are over after 15 s
	lagLimit    = time.Minute
	// longLimit applies to a build that awaits its deployment or does not advance, and to an erasure. It also makes lag critical.
	longLimit = 10 * time.Minute
	// retentionNotice is the age from which a problem says which clean-up it holds up.
	retentionNotice = time.Hour
)

const (
	startWorkers = "Start the application's workers. If they are running, check their logs: they may have lost access to the database."
	deployNewer  = "Deploy the code that wrote its next event. The worker's log names the event."
)

// escalate returns the higher severity if serious holds.
func escalate(serious bool, lower, higher Severity) Severity {
	if serious {
		return higher
	}
	return lower
}

func (r *Reading) checkStore() {
	if r.diskFull {
		r.report(refusedWrites(report.DiskFull), Critical, DiskFull, "The database's disk is full.", diskRemedy)
	} else if r.readOnly {
		r.report(refusedWrites(report.ReadOnly), Critical, WritesFailing, "The database is read-only.",
			"Turn off default_transaction_read_only. Managed services turn it on when the disk is nearly full.")
	}
	if b := r.Log.Blocker; b != nil && r.Log.Stall >= stallLimit {
		remedy := blocking.Session{PID: b.PID, Prepared: b.Prepared}.Remedy()
		summary := fmt.Sprintf("An open transaction has hidden new events from all consumers for %s.", Span(r.Log.Stall))
		if r.Log.blocksAppends {
			summary = fmt.Sprintf("Appends are waiting for a transaction that has been open for %s.", Span(r.Log.Stall))
		}
		r.report(Problem{Age: r.Log.Stall, Detail: b.Application, explains: r.explainedByStall}, Critical, SafeHeadStalled, summary, remedy)
	}
	for _, s := range r.Log.Slots {
		r.report(Problem{}, Warning, SlotLagging, fmt.Sprintf("Replication slot %q retains %.1f GB of write-ahead log.", s.Name, float64(s.Bytes)/(1<<30)),
			"Let its reader catch up, or drop the slot before the disk fills. Daybook uses no slots.")
	}
	if o := r.Outbox; r.noRelay && o.Age >= lagLimit {
		r.report(Problem{Age: o.Age}, Warning, OutboxStale, fmt.Sprintf("The outbox holds %s, but no relay has ever run.", o.describe("message")),
			"Start a process that has a broker and the Messaging role.")
	}
	if e := r.Erasures; e.Count > 0 {
		about := Problem{Age: e.Age}
		if d := r.deletion; d.Stream != "" {
			about.Detail = fmt.Sprintf("deletion of %s: %s", d.Stream, strings.Join(d.Pending, "; "))
		}
		r.report(about, escalate(e.Age >= longLimit, Info, Warning), ErasurePending,
			fmt.Sprintf("The store has %s, the oldest requested %s ago.", e.describe("unfinished erasure"), Span(e.Age)), "See the cause with `daybook erasure list`.")
	}
}

func endTransaction(pid int) string { return blocking.Session{PID: pid}.Remedy() }

func (c Consumer) problem(age time.Duration) Problem {
	return Problem{Subject: Subject{Consumer: c.Name, ConsumerKind: c.Kind, Version: c.Version}, Detail: c.Reason, Age: age}
}

// command returns a `daybook projection` command for c.
func (c Consumer) command(verb string) string {
	return suggest("daybook projection "+verb+" %s", c.Name)
}

// suggest returns a shell command in backquotes.
func suggest(format string, args ...any) string { return "`" + safetext.Command(format, args...) + "`" }

// buildFailures explains the notes of a build's stored problem, whose rest can quote a payload.
var buildFailures = map[registry.Note]string{
	registry.EventFailed:  "It fails on an event. ",
	registry.InlineFailed: "It fails on an event. ",
	registry.SwitchFailed: "The database refuses the switch, for example because of a dependent object. ",
}

// QuotesError reports whether c.Reason may be an error text. A paused consumer can also show the problem of its build.
func (c Consumer) QuotesError() bool {
	return c.State == Stopped || c.State == Blocked || buildFailures[registry.NoteOf(c.Reason)] != ""
}

func (r *Reading) checkConsumer(c Consumer) {
	if !c.InService() {
		return
	}
	about, title := c.problem(0), c.title()
	if c.Ahead {
		r.report(about, Critical, CheckpointAhead, title+" has processed events that are no longer in the log.",
			"Commits were lost, usually in a restore. Stop all processes, run `daybook epoch new`, and rebuild the consumer.")
	}
	r.checkHeldCommits(c)
	r.checkDeadLetters(c)
	r.checkTenantBacklogs(c)
	switch c.State {
	case Stopped:
		remedy := "Fix the cause, then restart its workers."
		if c.Kind.IsProjection() {
			remedy = "Fix the cause, then run " + c.command("resume") + "."
		}
		if !c.reported && !c.deployed && !c.Shadow {
			remedy += c.ifRemoved()
		}
		summary := title + " has stopped after an error."
		if c.stopCause != "" {
			summary = fmt.Sprintf("%s has stopped, because %s.", title, c.stopCause)
		}
		r.report(about, escalate(c.serving(), Warning, Critical), ConsumerStopped, summary, remedy)
	case Paused:
		remedy := "Resume it when the reason for the pause has passed."
		if c.Kind.IsProjection() {
			remedy = "Resume it with " + c.command("resume") + "."
		}
		if c.Kind == registry.Projection && !c.deployed && !c.Shadow {
			remedy += c.ifRemoved()
		}
		missed := c.serving() && c.Lag.Age >= lagLimit && (c.deployed || c.otherVersion != 0 || !c.Kind.IsProjection())
		r.report(about, escalate(missed, Info, Warning), WorkPaused, title+" is paused.", remedy)
	case NoWorker:
		if c.needsNewerCode() { // checkWorkers reports the others
			r.report(r.withoutWorker(c), escalate(c.NoWorkerFor >= workerGrace, Info, Critical), WorkerMissing,
				fmt.Sprintf("%s has been waiting for newer code for %s.", title, Span(c.NoWorkerFor)), deployNewer)
		} else if c.otherOutdated {
			r.report(r.withoutWorker(c), escalate(c.NoWorkerFor >= workerGrace, Info, Critical), WorkerMissing,
				fmt.Sprintf("Projection %s v%d is waiting for newer code, and the active v%d has had no worker for %s.", c.Name, c.otherVersion, c.Version, Span(c.NoWorkerFor)),
				c.lagRemedy())
		} else if c.missingVersion > 0 && c.failing == "" {
			saga, _ := registry.SagaOf(c.Name)
			r.report(r.withoutWorker(c), escalate(c.NoWorkerFor >= workerGrace, Info, Critical), WorkerMissing,
				fmt.Sprintf("Saga %s has processed no events for %s: version %d is installed, but only an older version runs.", saga, Span(c.NoWorkerFor), c.missingVersion),
				c.lagRemedy())
		}
	case Blocked:
		note := registry.NoteOf(c.Reason)
		severity, summary := Warning, " cannot finish building."
		if note == registry.InlineFailed && c.serving() {
			severity, summary = Critical, " is out of date."
		}
		r.report(about, severity, Rebuild, title+summary, buildFailures[note]+"See the cause with "+c.command("show")+".")
	case Waiting:
		if c.needsNewerCode() {
			r.report(c.problem(c.NoWorkerFor), escalate(c.NoWorkerFor >= longLimit, Info, Warning), Rebuild, title+" needs newer code to finish building.", deployNewer)
			break
		}
		remedy := "Deploy this version, or abandon the build with " + suggest("daybook projection rebuild %s --cancel", c.Name) + "."
		if c.Shadow && r.Erasures.Count > 0 { // an erasure would start a cancelled rebuild again
			remedy = "Deploy this version." + c.ifRemoved()
		}
		r.report(c.problem(c.NoWorkerFor), escalate(c.NoWorkerFor >= longLimit, Info, Warning), Rebuild, title+" is waiting for a worker to build it.", remedy)
	case Ready:
		r.report(Problem{Subject: about.Subject}, Info, Rebuild, title+" is built and waiting for a switch.", "Activate it with "+c.command("switch")+".")
	case Rebuilding:
		if c.restoring && c.Lag.Age >= stallLimit {
			remedy := "Deploy the newer release again, or follow the replay with " + c.command("show") + "."
			if c.needsNewerCode() {
				remedy = "It is waiting for newer code. Deploy the newer release again."
			} else if r.everErased {
				remedy = "An erasure empties retired versions. " + remedy
			}
			r.report(c.problem(c.Lag.Age), Warning, Rebuild,
				fmt.Sprintf("%s is retired but deployed again, and its rows are incomplete: it has replayed %d%% of the log.", title, int(c.Progress*100)), remedy)
			return
		}
		r.report(about, Info, Rebuild, fmt.Sprintf("%s has replayed %d%% of the log.", title, int(c.Progress*100)), "Follow it with "+c.command("show")+".")
	}
	r.checkProgress(c)
}

func (r *Reading) checkDeadLetters(c Consumer) {
	about, cause := c.problem(c.DeadLetters.Age), ""
	if about.Detail = c.failure.text; c.failure.messageType != "" {
		cause = fmt.Sprintf("It failed on a message of type %s. ", safetext.Shorten(c.failure.messageType, 80))
	}
	if d := c.DeadLetters; d.Count > 0 && r.arriving() != "" && c.failure.text == parking.ErrCarried.Error() {
		r.report(about, Warning, DeadLetters, fmt.Sprintf("%s has %s.", c.title(), d.describe("dead letter")),
			"Those of an arriving tenant stand for the ones on its source. Redrive or discard them there, or here after the move.")
	} else if d.Count > 0 {
		summary := fmt.Sprintf("%s has %s", c.title(), d.describe("dead letter"))
		remedy := cause + "Find the cause with `daybook deadletter groups`, fix it, then redrive or discard."
		if c.Retrying > 0 {
			summary += fmt.Sprintf(" and is retrying %d more", c.Retrying)
			remedy += " Add `--state open` to include those that are being retried."
		}
		r.report(about, Warning, DeadLetters, summary+c.mostFailed.describe()+".", remedy+c.retriesNeed()+c.heldCleanup())
	} else if c.retriesSuspended {
		about.Age = c.retryingFor
		r.report(about, Info, DeadLetters, fmt.Sprintf("%s is retrying %s%s.", c.title(), count(int(c.Retrying), "message"), c.mostFailed.describe()),
			"Only suspended tenants are affected. Resume them with `daybook tenant resume`, or see the errors with `daybook deadletter groups`.")
	} else if about.Age = c.retryingFor; c.Retrying > 0 {
		if took, ok := consumer.StoredTimeout(c.failure.text); ok { // the age counts from the start of the call
			about.Age, cause = about.Age+took, cause+"Its handler hangs or is too slow. "
		}
		r.report(about, escalate(about.Age >= retryGrace, Info, Warning), DeadLetters,
			fmt.Sprintf("%s is retrying %s%s.", c.title(), count(int(c.Retrying), "failed message"), c.mostFailed.describe()),
			cause+"See the errors with `daybook deadletter groups`."+c.retriesNeed())
	}
}

// retriesNeed returns a sentence if c cannot repeat a message in its state.
func (c Consumer) retriesNeed() string {
	if c.State != Paused {
		return ""
	}
	return " Retries and redrives wait until it is resumed."
}

// heldCleanup returns a sentence if the dead letters of c keep other data from being removed.
func (c Consumer) heldCleanup() string {
	_, isReplies := registry.SagaOf(c.Name)
	switch {
	case c.Kind == registry.Relay:
		return " Until then, the clean-up of the outbox keeps all later messages."
	case c.Kind == registry.Saga && !isReplies:
		return " Until then, the saga's clean-up keeps the ended instances and early answers that the blocked events may concern."
	}
	return ""
}

// checkProgress covers every state in which a consumer should advance. A worker that keeps losing and retaking its lease
// alternates between these states, and is never missing for long.
func (r *Reading) checkProgress(c Consumer) {
	switch {
	case c.State == Waiting && c.NoWorkerFor >= longLimit: // already a warning
	case c.State == Rebuilding, c.State == Waiting, c.State == NoWorker && c.replaying:
		if c.stalledFor >= longLimit {
			r.report(c.problem(c.stalledFor).asLate(), Warning, Rebuild, fmt.Sprintf("%s has made no progress for %s.", c.title(), Span(c.stalledFor)), c.lagRemedy())
		}
	case c.State == Running, c.State == Ready, c.State == NoWorker && c.Kind.HoldsLeases(): // an inline view has a queue, not a checkpoint
		r.checkLag(c)
	}
}

func (r *Reading) checkLag(c Consumer) {
	if c.Kind == registry.Dispatcher && c.State == Running {
		r.checkWaiting(c)
		r.checkRetrying(c)
		c.Lag = c.unexplained
	}
	severity, about := escalate(c.Lag.Age >= longLimit, Warning, Critical), c.problem(c.Lag.Age)
	remedy := c.lagRemedy()
	switch {
	case c.Lag.Age < lagLimit:
	case c.Kind == registry.Relay:
		r.report(about, severity, OutboxStale, fmt.Sprintf("The outbox has %s, the oldest from %s ago.", c.Lag.describe("unpublished message"), Span(c.Lag.Age)), remedy)
	case r.arriving() != "" && c.State == Running && c.failing == "" && c.stalledFor < lagLimit && c.Kind.Reads() == registry.FromSource:
		r.report(about, Info, Lagging, fmt.Sprintf("%s has %s to read while tenant %s arrives.", c.title(), count(int(c.Lag.Count), "event"), r.arriving()),
			"Moved events keep their times, so their age is no delay.")
	default:
		r.report(about, severity, Lagging, fmt.Sprintf("%s is %s behind (%s).", c.title(), Span(c.Lag.Age), c.Lag.describe("event")), remedy)
	}
}

func (c Consumer) lagRemedy() string {
	switch {
	case c.failing != "":
		return "It catches up once this cause is fixed: " + c.failing + "."
	case len(c.held) > 0 && c.held[0].Tenant == "":
		return "It catches up once its dead letter is redriven or discarded."
	case c.needsNewerCode():
		return deployNewer
	case c.otherOutdated && c.State == NoWorker:
		return fmt.Sprintf("Deploy the release that has v%d again. The older code cannot read the events that it wrote.", c.Version)
	case c.missingVersion > 0:
		saga, _ := registry.SagaOf(c.Name)
		return fmt.Sprintf("Deploy version %d. After a rollback, run %s with the deployed version instead.",
			c.missingVersion, suggest("daybook saga withdraw %s --newest VERSION --reason WHY", saga))
	case c.NoWorkerFor >= workerGrace:
		return startWorkers
	case c.Kind == registry.Inline:
		return "Its queued events are not folded, or too slowly. See the log of a process that has this version and the Projections role."
	case c.reported:
		return "Its workers report no lasting error. See whether it is catching up with `daybook status --over 10s`."
	}
	return "The cause is unknown, because no process reports on it. See its worker's log."
}

// checkWorkers reports all consumers without a worker together, because one dead process leaves many.
func (r *Reading) checkWorkers() {
	r.checkUnregistered()
	for _, severity := range []Severity{Critical, Info} {
		var names []string
		var latest Consumer
		for _, c := range r.Consumers {
			if c.State == NoWorker && !c.needsNewerCode() && !c.otherOutdated && c.missingVersion == 0 && (c.failing == "" || !c.reported) &&
				!r.isUnregistered(c) && escalate(c.NoWorkerFor >= workerGrace, Info, Critical) == severity {
				if names = append(names, c.Name); len(names) == 1 || c.NoWorkerFor < latest.NoWorkerFor {
					latest = c
				}
			}
		}
		age, lack := latest.NoWorkerFor, "no worker" // the time of a crash is unknown until the leases expire
		if age >= time.Second {
			lack = "had no worker for " + Span(age)
		}
		about := Problem{Age: age}
		if len(names) == 1 {
			about = latest.problem(age)
		}
		if severity == Critical {
			about.explains = r.delaysWithoutWorkers(names)
		}
		switch {
		case len(names) > 1:
			r.report(about.asLate(), severity, WorkerMissing,
				fmt.Sprintf("%d consumers have %s (%s).", len(names), lack, safetext.Shorten(strings.Join(names, ", "), 80)),
				r.missingWorkerRemedy()+" If you removed one from the application, see `daybook retire --help`.")
		case len(names) == 1:
			r.report(about.asLate(), severity, WorkerMissing, fmt.Sprintf("%s has %s.", latest.title(), lack), r.missingWorkerRemedy()+latest.ifRemoved())
		}
	}
}

// ifRemoved says how to silence a consumer that the application no longer has.
func (c Consumer) ifRemoved() string {
	const run = " If you removed it from the application, run "
	drop := suggest("daybook projection drop %s %d", c.Name, c.Version) + " to delete it with its tables."
	switch {
	case c.otherVersion != 0: // dropping c could delete the only complete version
		return fmt.Sprintf(" Version %d is deployed, but is not active: see %s. Until it is, only a release that has version %d keeps the rows current.",
			c.otherVersion, c.command("show"), c.Version)
	case c.Kind == registry.Projection && c.State == Paused:
		return run + drop
	case c.Kind == registry.Projection:
		return run + c.command("pause") + ", then " + drop
	case c.Kind == registry.Saga:
		return run + suggest("daybook saga retire %s --reason WHY", c.sagaName()) + "."
	case c.Kind == registry.Relay && c.Reason != "", c.Kind == registry.Dispatcher && c.Lag.Count > 0: // it is still needed
	case c.Kind.IsRetirable():
		return run + suggest("daybook retire %s --reason WHY", c.Name) + "."
	}
	return ""
}

var stuckCauses = map[string]string{
	admin.ReasonDeadLetter:         "a command or event failed",
	admin.ReasonReplyOverdue:       "a reply is overdue",
	admin.ReasonTimerOverdue:       "a timer is overdue",
	admin.ReasonCompensationFailed: "a compensation failed",
	admin.ReasonHandlerMissing:     "no process runs its version",
	admin.ReasonOutboxBlocked:      "its messages are not being delivered",
}

func (r *Reading) checkSaga(s Saga) {
	subject := Subject{Saga: s.Saga}
	if age := r.age(s.OverdueSince); s.Timers > 0 {
		r.report(Problem{Subject: subject, Age: age}, escalate(age >= longLimit, Warning, Critical), TimersOverdue,
			fmt.Sprintf("Saga %s has %s, the oldest due %s ago.", s.Saga, count(s.Timers, "overdue timer"), Span(age)), startWorkers)
	}
	if s.Paused > 0 {
		r.report(Problem{Subject: subject}, Info, WorkPaused, fmt.Sprintf("Saga %s has %s.", s.Saga, count(s.Paused, "paused instance")),
			"See "+suggest("daybook saga list %s --reason-is paused", s.Saga)+".")
	}
	if s.Stuck == 0 {
		return
	}
	about, instances := Problem{Subject: subject, Age: r.age(s.StuckSince)}, count(s.Stuck, "stuck instance")
	if s.MoreStuck {
		instances = "at least " + instances
	}
	summary := fmt.Sprintf("Saga %s has %s, the oldest for %s.", s.Saga, instances, Span(about.Age))
	remedy := "See " + suggest("daybook saga list %s --stuck", s.Saga) + "."
	if e := s.example; s.Stuck == 1 && !s.MoreStuck && e.Key != "" {
		var step string
		if e.Step != "" {
			step = " at step " + safetext.Shorten(e.Step, 80)
		}
		about.Subject.Key, about.Detail = e.Key, e.Text
		summary = fmt.Sprintf("Saga %s %s is stuck%s because %s.", s.Saga, safetext.Shorten(e.Key, 80), step, cmp.Or(stuckCauses[e.Reason], e.Reason))
		remedy = explainSaga(s.Saga, e.Key)
	}
	about.late = s.StuckBy[admin.ReasonReplyOverdue]+s.StuckBy[admin.ReasonTimerOverdue]+s.StuckBy[admin.ReasonOutboxBlocked] >= s.Stuck
	r.report(about, escalate(s.StuckBy[admin.ReasonCompensationFailed] > 0, Warning, Critical), SagaStuck, summary, remedy)
}

func among(n int, adjective string) string {
	if n == 1 {
		return ""
	}
	return fmt.Sprintf(" (one of %d %s schedules)", n, adjective)
}
