package overview

import (
	"cmp"
	"context"
	"fmt"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// Mirror is the state of a mirror.
type Mirror struct {
	mirror.Status
	// State is [Running], [Failing], [NoWorker] or [Stopped].
	State State `json:"state"`
	// LastError is set while the mirror is failing, once a process has reported it.
	LastError report.Failure `json:"-"`
}

func (r *reader) readMirrors(ctx context.Context) error {
	all, err := mirror.List(ctx, r.pool, r.Schema)
	for _, status := range all {
		r.Mirrors = append(r.Mirrors, Mirror{Status: status, State: Running})
	}
	return r.tolerate(err, "mirror_marks")
}

func (r *Reading) checkMirrors() {
	for i := range r.Mirrors {
		r.checkMirror(&r.Mirrors[i])
	}
}

// senders sums up what the processes report of one mirror.
type senders struct {
	ofActive, ofOther bool // a live process has the mirror for the active version of its view, or for another
	last              report.Failure
}

func (r *Reading) sendersOf(m *Mirror) (s senders) {
	for _, p := range r.Processes {
		for _, w := range p.Workers {
			if !(mirror.Ref{Name: m.Name}).IsSentBy(w) {
				continue
			}
			s.ofActive = s.ofActive || p.State == report.Alive && w.Version == m.Version
			s.ofOther = s.ofOther || p.State == report.Alive && w.Version != m.Version
			if w.LastError != nil && w.LastError.At.After(s.last.At) {
				s.last = *w.LastError
			}
		}
	}
	return s
}

func (r *Reading) checkMirror(m *Mirror) {
	senders := r.sendersOf(m)
	about := Problem{Subject: Subject{Mirror: m.Name}, Age: max(m.Age, m.CopyAge)}
	switch {
	case !m.Attached:
		m.State = Stopped
		r.report(about, Critical, MirrorBehind, fmt.Sprintf("Mirror %s misses the changes of view %s, because its triggers are gone or disabled.", m.Name, m.View),
			"Call App.Migrate, which restores them and sends all rows again. Then delete the target's rows with an earlier revision.")
	case !senders.ofActive && r.Has(PartProcesses):
		m.State = NoWorker
		remedy := "Start the application's workers. If the mirror was removed on purpose, empty its target and run " +
			suggest("daybook retire %s --reason WHY", m.Name) + ": erasures wait for it until then."
		if senders.ofOther {
			remedy = "It is deployed for another version. Let the view switch to that one, or register a mirror of this name for the active version too."
		}
		r.report(about, escalate(about.Age >= workerGrace, Info, Warning), MirrorBehind,
			fmt.Sprintf("No process sends mirror %s for version %d of view %s; %s.", m.Name, m.Version, m.View, m.backlog()), remedy)
	case m.Failed > 0 || m.FailingFor > 0 && about.Age > 0:
		m.State, m.LastError = Failing, senders.last
		r.reportFailingMirror(m, about)
	case m.Age >= lagLimit && m.CopyAge == 0:
		about.waits = true
		r.report(about, Warning, MirrorBehind, fmt.Sprintf("Mirror %s is behind; %s.", m.Name, m.backlog()),
			"Make its function faster, with one request for each batch, or give its target more capacity.")
	case m.CallAge >= faultGrace:
		r.report(about, Info, MirrorBehind, fmt.Sprintf("Mirror %s has waited %s for its target; %s.", m.Name, Span(m.CallAge), m.backlog()),
			"Check that the target answers. The call fails at Config.Projections.Timeout.")
	}
}

func (r *Reading) reportFailingMirror(m *Mirror, about Problem) {
	about.Age = max(m.FailingFor, m.FailedAge)
	about.Detail = m.LastError.Error
	summary := fmt.Sprintf("Mirror %s has failed to send for %s; %s.", m.Name, Span(about.Age), m.backlog())
	remedy := "Restore its target, or fix the cause of the error. Nothing is lost, but erasures wait for it."
	// The target takes other rows, or has got no other.
	if m.Failed > 0 && (m.FailingFor == 0 || m.Waiting == m.Failed && (m.Rejected || m.Failed == 1)) {
		summary = fmt.Sprintf("Mirror %s has failed to send %s of view %s for %s", m.Name, countMarks(m.Failed), m.View, Span(about.Age))
		if m.Waiting > m.Failed || m.CopyAge > 0 {
			summary += "; " + m.backlog()
		}
		summary += "."
		remedy = "Restore its target. If that is up, fix the cause of the error: in its schema, in the mirror's function, or in the row. Nothing is lost, but erasures wait for it."
	}
	if m.Failed > 0 {
		about.Detail = fmt.Sprintf("%s; failed to send row %s, whose ID is %s", // the status shortens a long detail
			cmp.Or(m.LastError.Error, "no error is reported yet"), safetext.Shorten(m.FailedKey, 200), m.FailedID)
	}
	r.report(about, escalate(about.Age >= faultGrace, Info, Warning), MirrorBehind, summary, remedy)
}

// backlog is a clause about what the mirror has yet to send.
func (m *Mirror) backlog() string {
	switch {
	case m.CopyAge > 0:
		return "its copy has been unfinished for " + Span(m.CopyAge)
	case m.Waiting == 0:
		return "it has nothing to send"
	}
	return fmt.Sprintf("it has %s to send, the oldest from %s ago", countMarks(m.Waiting), Span(m.Age))
}

func countMarks(n int64) string {
	if n == mirror.MaxCounted {
		return "at least " + count(int(n), "row")
	}
	return count(int(n), "row")
}
