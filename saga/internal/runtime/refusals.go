package runtime

import (
	"cmp"
	"fmt"
	"sync"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// Nothing reacts to the result of a reactor's command or of a delayed one. A single refusal is normal, but a long series
// suggests a wrong target or payload. A series is logged at one of these lengths, and again at each tenfold length.
const (
	firstRefusals = 3   // if no command of the type has succeeded in this process
	laterRefusals = 100 // after a success
)

// commandResult is the result of a command that nothing reacts to.
type commandResult struct {
	command store.Origin
	reply   flow.Reply
}

// refusalWatch tracks the consecutive refusals of each command type.
type refusalWatch struct {
	mu     sync.Mutex
	byType map[string]refusalSeries
}

type refusalSeries struct {
	length, logAt int
	last          commandResult
}

// add records results, and returns the series that are to be logged.
func (w *refusalWatch) add(results []commandResult) (due []refusalSeries) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.byType == nil {
		w.byType = map[string]refusalSeries{}
	}
	for _, r := range results {
		switch was := w.byType[r.command.Type]; r.reply.State {
		case flow.ReplyDone:
			w.byType[r.command.Type] = refusalSeries{logAt: max(was.logAt, laterRefusals)}
		case flow.ReplyRefused:
			w.byType[r.command.Type] = refusalSeries{length: was.length + 1, logAt: cmp.Or(was.logAt, firstRefusals), last: r}
		}
	}
	for commandType, series := range w.byType {
		if series.length >= series.logAt {
			series.logAt = 10 * series.length
			w.byType[commandType] = series
			due = append(due, series)
		}
	}
	return due
}

// logRefusals logs the series of refusals that committed results have extended. It omits the reason of a refusal, which
// may quote a payload.
func (sg *Saga) logRefusals(results []commandResult) {
	for _, series := range sg.refusals.add(results) {
		command := series.last.command
		f := finding.Finding{
			Code: "saga-commands-refused", Subject: sg.name,
			Cause: fmt.Sprintf("the last %d commands %s of saga %q were all refused", series.length, command.Type, sg.name),
			Remedy: "check the command and its target; for an aggregate, saga.When returns only its ID, as in e.Stream.ID, and Daybook adds the category; " +
				"`" + safetext.Command("daybook command show %s", command.ID.String()) + "` has the reason of the last refusal",
		}
		f.Accepted = sg.accepts(f)
		finding.Log(sg.log.With("target", command.Target, "refusal", series.last.reply.Code), f)
	}
}
