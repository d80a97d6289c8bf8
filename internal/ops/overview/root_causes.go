package overview

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// This file has the causes that processes report, and that show as problems of many kinds. Each gets the line of those
// problems, and raises nothing without them.

var refusedLogin = cause{"the database refuses the login of %s", capitalize(report.RestoreLogin) + ".", faultGrace, true}

const deployReader = "After a rollback, deploy the newer release again. Otherwise finish the deployment, or restore the type in the catalog."

// hasCause reports whether p, or failing work that its line quotes, has one of the causes.
func (p Problem) hasCause(among ...cause) bool {
	return slices.Contains(among, p.cause) || slices.ContainsFunc(p.symptoms, func(s Problem) bool { return s.hasCause(among...) })
}

// rootOf returns a cause for the problems that show it directly, and for those that they explain. ok is false if there
// are none.
func (r *Reading) rootOf(shows func(Problem) bool) (root Problem, ok bool) {
	var direct []Problem
	for _, p := range r.Problems {
		if shows(p) {
			direct = append(direct, p)
			root.Age = max(root.Age, p.Age)
			root.Detail = cmp.Or(root.Detail, p.Detail)
		}
	}
	root.explains = func(p Problem) bool {
		return shows(p) || slices.ContainsFunc(direct, func(d Problem) bool { return d.explains != nil && d.explains(p) })
	}
	return root, len(direct) > 0
}

// hasVanished reports whether p has stopped reporting without a shutdown, and no process has started since.
func (r *Reading) hasVanished(p report.Process) bool {
	return p.State == report.Lost && !slices.ContainsFunc(r.Processes, func(o report.Process) bool { return o.Started.After(p.Seen) })
}

// refusedLoginOf returns a refused login that was current at the last report of p, or nil.
func refusedLoginOf(p report.Process) *report.Failure {
	for _, w := range p.Workers {
		if w.Failing() && w.LastError.IsRefusedLogin() {
			return w.LastError
		}
	}
	for _, result := range p.Results {
		if f := result.LastError; result.Trouble != nil && f != nil && f.IsRefusedLogin() && p.Seen.Sub(f.At) < report.Quiet {
			return f
		}
	}
	return nil
}

// checkRefusedLogin reports a changed password. The open connections of a process outlast the change, so its work fails
// piece by piece, and its reports cease last.
func (r *Reading) checkRefusedLogin() {
	for _, process := range r.Processes {
		f := refusedLoginOf(process)
		vanished := r.hasVanished(process)
		if f == nil || process.State != report.Alive && !vanished {
			continue
		}
		login := causeOf(f)
		root, ok := r.rootOf(func(p Problem) bool { return p.hasCause(login) || vanished && p.Kind == WorkerMissing && p.late })
		if !ok {
			continue
		}
		about := root
		about.Detail = f.Error
		about.explains = func(p Problem) bool { return root.explains(p) || (p.waits || p.isLate()) && p.beganWithin(root.Age) }
		r.report(about, Critical, WorkerFailing, capitalize(login.text)+", so the application cannot open connections.", login.remedy)
		return
	}
}

// unreadData describes what the live processes have failed to read, because another release has stored it.
type unreadData struct {
	eventTypes []string // those that a catalog lacks
	causes     []cause
	// waiting and failed are command types.
	waiting, failed []string
}

func (r *Reading) findUnreadData() (u unreadData) {
	for _, p := range r.Processes {
		for _, w := range p.Workers {
			if p.State == report.Alive && w.Kind == report.OutdatedHandler {
				u.waiting = append(u.waiting, w.Name)
				u.addEventType(w.UnknownEvent)
			}
		}
	}
	for _, result := range r.Results {
		f := result.LastError
		if f == nil || f.Cause != report.UnknownEvent && f.Cause != report.NewerCode {
			continue
		}
		u.causes = append(u.causes, causeOf(f))
		u.addEventType(f.Object)
		if result.Kind == report.CommandWork {
			u.failed = append(u.failed, result.Name)
		}
	}
	return u
}

func (u *unreadData) addEventType(name string) {
	name = safetext.Shorten(name, 80)
	if name != "" && !slices.Contains(u.eventTypes, name) {
		u.eventTypes = append(u.eventTypes, name)
	}
}

// checkOutdatedCode reports a rollback past a new event type or a new version of a payload.
func (r *Reading) checkOutdatedCode() {
	u := r.findUnreadData()
	waits := func(p Problem) bool {
		return p.Kind == HandlerMissing && slices.Contains(u.waiting, p.Subject.CommandType)
	}
	failed := func(p Problem) bool { return p.Kind == CommandsFailed && slices.Contains(u.failed, p.failedType) }
	ofWork := func(p Problem) bool { return waits(p) || failed(p) || p.hasCause(u.causes...) }
	if !slices.ContainsFunc(r.Problems, ofWork) {
		return
	}
	ofConsumer := r.delaysOf(Consumer.needsNewerCode)
	about, _ := r.rootOf(func(p Problem) bool { return ofWork(p) || p.Kind == WorkerMissing && ofConsumer(p.asLate()) })
	summary := "The running code cannot read data that a newer release has stored."
	if len(u.eventTypes) > 0 {
		summary = fmt.Sprintf("The running code does not know the stored event type %s.", listSome(u.eventTypes))
	}
	remedy := deployReader
	if slices.ContainsFunc(r.Problems, waits) {
		remedy += " Queued commands fail when Commands.WaitForHandler has passed (2 minutes by default), unless you hold them with `daybook command pause`."
	}
	if slices.ContainsFunc(r.Problems, failed) {
		remedy += " Then retry the commands of `daybook command list --state failed`."
	}
	r.report(about, Info, WorkerFailing, summary, remedy) // it gets the severity of the problems that it explains
}
