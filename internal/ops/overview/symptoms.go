package overview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// This file turns the work that keeps failing into problems, with one for each cause.

// checkResults must follow the other rules, because their problems can explain a symptom.
func (r *Reading) checkResults() {
	for _, group := range groupByCause(r.symptoms()) {
		if !r.addToCause(group) {
			p := r.problemOf(group)
			r.addEndedInstances(&p, group)
			r.Problems = append(r.Problems, p)
		}
	}
	r.checkRefusedLogin()
	r.checkOutdatedCode()
}

// symptoms returns those of the failing work, the nearest to the business first.
func (r *Reading) symptoms() (all []symptom) {
	for _, result := range r.Results {
		if result.Failing {
			all = append(all, result.symptom)
		}
	}
	slices.SortStableFunc(all, func(a, b symptom) int {
		return cmp.Or(slices.Index(report.WorkKinds, a.Kind)-slices.Index(report.WorkKinds, b.Kind), cmp.Compare(b.Faults(), a.Faults()), a.Compare(b.Work))
	})
	// The appends and loads of a failing command are no further symptom.
	commands := slices.DeleteFunc(slices.Clone(all), func(s symptom) bool { return s.Kind != report.CommandWork && s.Kind != report.StepWork })
	return slices.DeleteFunc(all, func(s symptom) bool {
		return s.isAppendOrLoad() && slices.ContainsFunc(commands, func(o symptom) bool { return causeOf(o.last) == causeOf(s.last) })
	})
}

// groupByCause joins the symptoms that have one known cause. Panics of one kind of work usually share a bug, and a step
// shares its service with its undo.
func groupByCause(all []symptom) (groups [][]symptom) {
	for _, s := range all {
		c := causeOf(s.last)
		i := slices.IndexFunc(groups, func(g []symptom) bool {
			sameStep := s.Kind == report.StepWork && g[0].Kind == s.Kind && g[0].Name == s.Name && g[0].declaredStep() == s.declaredStep()
			return causeOf(g[0].last) == c && (c.shared || sameStep || s.last.Cause == report.Panicked && s.Kind == g[0].Kind)
		})
		if i < 0 {
			groups = append(groups, []symptom{s})
		} else {
			groups[i] = append(groups[i], s)
		}
	}
	return groups
}

// addToCause adds the symptoms to the problem that explains them, and reports whether there is one.
func (r *Reading) addToCause(group []symptom) bool {
	best := -1
	for i, p := range r.Problems {
		if p.explainsAll(group) && (best < 0 || p.Severity.rank() > r.Problems[best].Severity.rank()) {
			best = i
		}
	}
	if best < 0 {
		return false
	}
	p, failing := &r.Problems[best], r.problemOf(group)
	p.Summary += " " + capitalize(failing.effect)
	if c := failing.cause; c.shared && c != p.cause && group[0].last.Cause != report.ViewBehind { // p knows only that the work fails
		p.Summary += ", because " + c.text
		p.Remedy = OnShard(r.Shard, c.remedy) + " " + p.Remedy
	}
	p.Summary += "."
	p.effect = cmp.Or(p.effect, failing.effect)
	failing.effect = "" // it is quoted already
	p.symptoms = append(append(p.symptoms, failing), failing.symptoms...)
	r.addEndedInstances(p, group)
	return true
}

func (p Problem) explainsAll(group []symptom) bool {
	s := group[0]
	switch {
	case s.last.Cause == report.ViewBehind:
		return p.Subject.ConsumerKind.IsProjection() && p.Subject.Consumer == s.last.Object ||
			p.Kind == WorkerMissing && p.Subject == Subject{}
	case p.cause.shared && p.cause == causeOf(s.last):
		return true
	case s.Kind == report.StepWork && (p.Kind == BreakerOpen || p.Kind == CommandsRetrying):
		return s.isCalledBy(p.Subject.CommandType)
	case len(group) > 1:
		return false
	case s.Kind == report.CommandWork:
		return p.Subject.CommandType == s.Name && slices.Contains([]Kind{HandlerMissing, BreakerOpen, CommandsRetrying}, p.Kind) ||
			p.Kind == CommandsFailed && p.failedType == s.Name
	case s.Kind == report.StepWork: // an undo that has failed waits for an operator
		return s.isUndo() && p.Kind == SagaStuck && p.Subject.Saga == s.Name
	case s.Kind == report.JobWork:
		return p.Subject.Job == s.Name && (p.Kind == ScheduleFailed || p.Kind == Retrying)
	}
	return false
}

// waitingCauses are those that a lock or a missing standby can bring about.
var waitingCauses = []report.Cause{
	report.TooSlow, report.Hanging, report.PoolExhausted, report.Overloaded, report.ViewBehind, report.Locked, report.TableLocked, report.DatabaseUnavailable,
}

func (r *Reading) problemOf(group []symptom) Problem {
	s := group[0]
	about := Problem{Detail: s.last.Error, Age: r.age(s.Since), effect: r.describeSymptoms(group), waits: slices.Contains(waitingCauses, s.last.Cause)}
	if len(group) == 1 {
		about.Subject = s.subject()
	}
	summary, remedy := capitalize(about.effect), s.remedy()
	if because := s.reason(); because != "" {
		summary += ", because " + because
	}
	if r.age(s.last.At) >= report.Quiet {
		remedy += " The warning ends when the work succeeds, or 15 minutes after its last fault."
	}
	about.Severity = severityOf(group)
	about.Kind = WorkFailing
	about.cause = causeOf(s.last)
	about.Summary = summary + "."
	about.Remedy = OnShard(r.Shard, remedy)
	if r.storeFailsLike(s) { // `--fail-on writes_failing` also covers a store that fails only in part
		writes := about
		writes.Kind = WritesFailing
		writes.effect = ""
		about.symptoms = []Problem{writes}
	}
	return about
}

// storeFailsLike reports whether appends or loads keep failing for the cause of s, other than by a timeout.
func (r *Reading) storeFailsLike(s symptom) bool {
	return slices.ContainsFunc(r.Results, func(o Result) bool {
		return o.Failing && o.symptom.isAppendOrLoad() && o.symptom.Failed > 0 && causeOf(o.symptom.last) == causeOf(s.last)
	})
}

func (s symptom) isAppendOrLoad() bool {
	return s.Kind == report.StoreWork && (s.Name == "append" || s.Name == "load")
}

// severityOf is critical if most of some frequent work fails.
func severityOf(group []symptom) Severity {
	const frequent = 10
	mostlyFails := func(s symptom) bool { return s.Faults() >= frequent && 2*s.Faults() >= s.Total() }
	return escalate(slices.ContainsFunc(group, mostlyFails), Warning, Critical)
}

// describeSymptoms returns a clause that gives the figures of the first symptom, and names the others.
func (r *Reading) describeSymptoms(group []symptom) string {
	s, verb := group[0], "failed"
	if s.Failed == 0 {
		verb = "timed out"
	}
	text := fmt.Sprintf("%s has %s %d of %d times (%d%%) in %s", s.title(), verb, s.Faults(), s.Total(), 100*s.Faults()/s.Total(), Span(r.age(s.Since)))
	if len(s.processes) > 0 {
		text += ", only in process " + listSome(slices.Compact(s.processes))
	}
	if quiet := r.age(s.last.At); quiet >= report.Quiet {
		text += fmt.Sprintf(", last %s ago", Span(quiet))
	}
	if len(group) == 1 {
		return text
	}
	var others []string
	for _, o := range group[1:] {
		others = append(others, o.title())
	}
	return text + ", like " + listSome(others)
}

// listSome names at most three items.
func listSome(items []string) string {
	const most = 3
	switch n := len(items); {
	case n == 1:
		return items[0]
	case n > most:
		return fmt.Sprintf("%s and %d more", strings.Join(items[:most], ", "), n-most)
	default:
		return strings.Join(items[:n-1], ", ") + " and " + items[n-1]
	}
}

func capitalize(clause string) string { return strings.ToUpper(clause[:1]) + clause[1:] }

var storeWorkTitles = map[string]string{
	"append": "appending events", "load": "loading streams", "enqueue": "enqueuing commands", "operation": "reading the state of commands",
}

func (s symptom) title() string {
	name := safetext.Shorten(s.Name, 80)
	switch s.Kind {
	case report.CommandWork:
		return "command type " + name
	case report.ReadWork:
		return "reading projection " + name
	case report.StepWork:
		if s.isUndo() {
			return fmt.Sprintf("the undo of step %s of saga %s", s.declaredStep(), name)
		}
		return fmt.Sprintf("step %s of saga %s", s.Step, name)
	case report.JobWork:
		return "job " + name
	}
	return cmp.Or(storeWorkTitles[s.Name], "work "+name)
}

func (s symptom) isUndo() bool { return strings.HasSuffix(s.Step, flow.UndoSuffix) }

func (s symptom) declaredStep() string { return strings.TrimSuffix(s.Step, flow.UndoSuffix) }

// isCalledBy reports whether a command type runs the function of the step s or of its undo, in any version.
func (s symptom) isCalledBy(commandType string) bool {
	rest, ofSaga := strings.CutPrefix(commandType, "saga."+s.Name+".v")
	parts := strings.Split(rest, ".") // the version, the step and, for an undo, a suffix
	return ofSaga && len(parts) > 1 && parts[1] == s.declaredStep()
}

func (s symptom) subject() Subject {
	switch s.Kind {
	case report.CommandWork:
		return Subject{CommandType: s.Name}
	case report.ReadWork:
		return Subject{Consumer: s.Name}
	case report.StepWork:
		return Subject{Saga: s.Name}
	case report.JobWork:
		return Subject{Job: s.Name}
	}
	return Subject{}
}

// reason returns the cause of s, or "" if it is unknown.
func (s symptom) reason() string {
	if c := causeOf(s.last); s.last.Cause != report.HandlerError && s.last.Cause != report.TooSlow && c != causes[report.Other] {
		return c.text
	}
	return ""
}

func (s symptom) remedy() string {
	remedy := causeOf(s.last).remedy
	if s.last.Cause == report.HandlerError && (s.Kind == report.CommandWork || s.Kind == report.StepWork && !s.isUndo()) {
		remedy += " If the error is a business refusal, return it with bus.Refuse."
	}
	return remedy
}
