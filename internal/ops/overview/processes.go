package overview

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// faultGrace replaces retryGrace for the causes that do not pass by themselves.
const faultGrace = 5 * time.Second

// cause describes a [report.Cause] without quoting the error.
type cause struct {
	text, remedy string // a %s in text is the failure's object
	grace        time.Duration
	shared       bool // one fault explains the failures of all workers
}

const diskRemedy = "Free or add disk space on the database server. Work then continues by itself."

var causes = map[report.Cause]cause{
	report.MissingPrivilege: {"permission is denied for %s",
		"Grant the missing privilege to the application's role. `daybook grants --role ROLE` prints those of the store.", faultGrace, true},
	report.MissingObject:       {"%s does not exist", "Run the migrations, or restore the missing object.", faultGrace, true},
	report.DiskFull:            {"the database's disk is full", diskRemedy, 0, true},
	report.ReadOnly:            {"the database is read-only", "Connect the application to the primary, or turn off default_transaction_read_only.", retryGrace, true},
	report.DatabaseUnavailable: {"the database is unavailable", "Check the database server, its connection limit and the network.", retryGrace, true},
	report.Locked:              {"another transaction holds a lock", "Find it in pg_stat_activity with pg_blocking_pids, and end it.", retryGrace, true},
	report.BrokerUnreachable:   {"the broker is unreachable or failing", "Start the broker, or check its address and the network.", retryGrace, true},
	report.BrokerDenied:        {"the broker denies access", "Correct the password, or the user's rights (ACL) on the broker.", faultGrace, true},
	report.TableMissing:        {"%s does not exist", report.RestoreTable + ".", faultGrace, true},
	report.TableLocked: {"another transaction blocks %s", "End that transaction, if necessary with pg_terminate_backend. Work then continues by itself.",
		3 * faultGrace, true}, // the first failure can take the 30 s of Config.Timeout
	report.KeysUnavailable: {"the keys of personal data have changed or cannot be opened",
		"After an import or a restore, restart the application. Otherwise check the master key in Config.Privacy, and its KMS.", retryGrace, true},
	report.Gap: {"its topic has a gap: a message is missing",
		"Have the publisher send the message again, or accept the loss with inbox.AcceptGap.", retryGrace, false},
	report.NewerCode:    {"it needs newer code", deployNewer, workerGrace, true},
	report.HandlerError: {"its handler fails", "Fix the handler, or restore the service that it calls.", retryGrace, false},
	report.HungHandler:  {"its handler hangs", "Restore the service that it calls, or restart the process.", retryGrace, false},
	report.NoHandler:    {"it has no handler", "Register it with daybook.Command or daybook.Handle.", faultGrace, false},
	report.Panicked:     {"its code panics", "Find the stack trace in the process's log, and deploy a fix or the previous release.", faultGrace, false},
	report.TooSlow: {"it times out", "Restore the service that it calls, or look for slow statements in pg_stat_activity. If it needs more time, raise its timeout.",
		lastingAfter, false},
	report.Hanging: {"its calls do not return", "Restore the service that it calls, and give the calls a deadline. A goroutine dump shows where they wait.", 0, false},
	report.PoolExhausted: {"all %s connections of the application's pool are in use",
		"Look for rows, transactions or connections that the application does not close, and restart it. If there is no leak, enlarge the pool.", lastingAfter, true},
	report.Overloaded: {"admission control sheds load", "Find what slows the commands down, or add capacity.", lastingAfter, true},
	report.Conflicts: {"its retries are used up by conflicts", "Find the stream that the commands compete for, and send them with App.Enqueue, which runs them in turn.",
		lastingAfter, false},
	report.UnknownEvent: {"its code does not know the stored event type %s", deployReader, workerGrace, true},
	report.ViewBehind:   {"projection %s is not up to date", "See its state with `daybook projection list`.", lastingAfter, true},
	report.Other:        {"it keeps getting an error", "Fix the error, which the detail and the process's log show.", retryGrace, false},
}

func causeOf(f *report.Failure) cause {
	c := cmp.Or(causes[f.Cause], causes[report.Other])
	if f.IsRefusedLogin() {
		c = refusedLogin
	}
	c.text = strings.Replace(c.text, "%s", cmp.Or(safetext.Shorten(f.Object, 100), "a database object"), 1)
	return c
}

func (r *reader) readProcesses(ctx context.Context) error {
	all, err := report.Read(ctx, r.pool, r.Schema)
	r.Processes = pgsql.NotNull(all)
	r.SpeedupsOff = speedupsOff(r.Reading)
	if slices.ContainsFunc(all, func(p report.Process) bool { return p.State == report.Lost }) {
		_ = r.pool.QueryRow(ctx, deniedRolesSQL, r.Schema).Scan(&r.deniedRoles) // only a hint
	}
	return r.tolerate(err, "processes")
}

// deniedRolesSQL looks for a process that has lost all its grants, and so cannot report that. It can also find the roles
// of unrelated programs.
const deniedRolesSQL = `
SELECT ARRAY(SELECT DISTINCT a.usename::text FROM pg_stat_activity a, pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid
              WHERE n.nspname = $1 AND c.relname = 'segments' AND a.datname = current_database()
                AND NOT (has_schema_privilege(a.usesysid, n.oid, 'USAGE') AND has_table_privilege(a.usesysid, c.oid, 'SELECT')) ORDER BY 1 LIMIT 3)`

// missingWorkerRemedy names the roles that may explain why workers are missing.
func (r *Reading) missingWorkerRemedy() string {
	if len(r.deniedRoles) == 0 {
		if slices.ContainsFunc(r.Processes, r.hasVanished) {
			return startWorkers + " A process has stopped reporting without a shutdown, as after a kill or a change of its role's password."
		}
		return startWorkers
	}
	return fmt.Sprintf("Role %s is connected, but has no permission to use the store. If the application uses that role, apply the output of "+
		"`daybook grants --role ROLE`. %s", strings.Join(r.deniedRoles, " or "), startWorkers)
}

// tolerate drops the error of a query on tables that are missing, or that the role's grants predate.
func (r *reader) tolerate(err error, tables ...string) error {
	if pgsql.Is(err, pgsql.InsufficientPrivilege) {
		for _, table := range tables {
			if name := r.Schema + "." + table; !slices.Contains(r.denied, name) {
				r.denied = append(r.denied, name)
			}
		}
	} else if !pgsql.IsMissing(err) {
		return err
	}
	return nil
}

// incident collects the workers that fail for one cause.
type incident struct {
	about    Problem
	kind     Kind
	critical bool
	cause    cause
	titles   []string
}

// checkReports reports the failures of live workers, and marks the consumers that they explain.
func (r *Reading) checkReports() {
	var all []*incident
	for _, p := range r.Processes {
		for _, w := range p.Workers {
			if p.State != report.Alive {
				break
			}
			found, ok := r.examine(w)
			if !ok {
				continue
			}
			i := slices.IndexFunc(all, func(o *incident) bool {
				return o.cause == found.cause && (o.cause.shared || o.titles[0] == found.titles[0])
			})
			if i < 0 {
				all = append(all, &found)
			} else {
				all[i].merge(found)
			}
		}
	}
	for _, in := range all {
		subject := in.titles[0] + " has"
		if n := len(in.titles) - 1; n > 0 {
			subject = fmt.Sprintf("%s and %s have", in.titles[0], count(n, "other worker"))
		}
		in.about.cause = in.cause
		if in.cause.shared {
			in.about.explains = r.delaysOf(func(c Consumer) bool { return c.failing == in.cause.text })
		}
		if in.kind == DiskFull && !r.diskFull { // otherwise checkStore reports the cause
			in.about.explains = refusedWrites(report.DiskFull).explains
		}
		r.report(in.about, escalate(in.critical, Warning, Critical), in.kind,
			fmt.Sprintf("%s been failing for %s, because %s.", subject, Span(in.about.Age), in.cause.text), in.cause.remedy)
	}
}

func (in *incident) merge(o incident) {
	age, critical := max(in.about.Age, o.about.Age), in.critical || o.critical
	if !slices.Contains(in.titles, o.titles[0]) {
		if o.kind == WritesFailing || o.critical && !in.critical { // name the most important worker
			*in, o = o, *in
		}
		in.titles, in.about.Subject = append(in.titles, o.titles...), Subject{}
	}
	in.about.Age, in.critical = age, critical
}

// examine reports whether a worker has an incident. It also adds the worker's report to its consumer.
func (r *Reading) examine(w report.Worker) (in incident, ok bool) {
	c := &Consumer{}
	if w.Kind == report.Consumer {
		if c = r.findConsumer(w.Name, w.Version); c == nil {
			return in, false
		}
		c.reported = true
		if c.State == Stopped && w.Failing() && causeOf(w.LastError) != causes[report.Other] {
			c.stopCause = causeOf(w.LastError).text
		}
	}
	if !w.Failing() || !c.expectsWorker() || c.needsNewerCode() {
		return in, false
	}
	in = incident{about: Problem{Detail: w.LastError.Error, Age: r.age(w.FailingSince)}, kind: WorkerFailing, critical: true, cause: causeOf(w.LastError)}
	if name, pid, held := versions.HeldUpSwitch(w.LastError); held {
		r.reportHeldUpSwitch(name, pid, in.about)
		return in, false
	}
	if in.about.Age < in.cause.grace {
		return in, false
	}
	in.about.waits = mayBeWaiting(w.LastError.Cause)
	title := w.Name
	switch w.Kind {
	case report.Consumer:
		title, in.about.Subject, in.critical = c.title(), c.problem(0).Subject, c.serving()
		c.Reason, c.failing = cmp.Or(c.Reason, in.cause.text), in.cause.text
	case report.Append:
		title, in.kind = "Appending events", WritesFailing
	case report.Timers:
		title = "The timer queue " + title
	case report.Saga:
		title, in.about.Subject = "Saga "+title, Subject{Saga: title}
	case report.Mirror:
		if w.LastError.Cause == report.HandlerError { // checkMirror knows the rows too
			return in, false
		}
		title = "Mirror " + title
		in.about.Subject = Subject{Mirror: w.Name}
		in.critical = false
	case report.Subscription: // its consumers continue from the store
		title, in.critical = "The subscription to topic "+title, false
	default:
		title, in.critical = fmt.Sprintf("The task %q", title), false
	}
	switch in.titles = []string{title}; w.LastError.Cause {
	case report.DiskFull:
		in.kind, in.critical = DiskFull, true
	case report.Gap:
		in.kind, in.critical = InboxGap, false
	}
	return in, true
}

func (r *Reading) reportHeldUpSwitch(name string, pid int, about Problem) {
	about.Subject, about.Age = Subject{Consumer: name, ConsumerKind: registry.Projection}, about.Age+versions.HeldUpAfter
	if about.Age < stallLimit || slices.ContainsFunc(r.Problems, func(p Problem) bool { return p.Subject == about.Subject }) {
		return
	}
	holder, remedy := fmt.Sprintf("An open transaction (process %d)", pid), endTransaction(pid)
	if pid == 0 {
		holder, remedy = "A prepared transaction", "Find it in pg_prepared_xacts, and commit or roll it back."
	}
	r.report(about, Warning, Rebuild, fmt.Sprintf("%s has held up the switch of projection %s for %s.", holder, name, Span(about.Age)), remedy)
}
