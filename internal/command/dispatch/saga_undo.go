package dispatch

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/handling"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

const (
	// maxResultWait is how long after the return of a call its undo waits for the saga to receive the result. The limit
	// lets an undo that needs no result run while the reply is a dead letter, or no manager runs.
	maxResultWait = 10 * time.Second
	resultPoll    = 50 * time.Millisecond
)

// awaitLateResult holds back the undo of a call whose result is on its way to the saga, and then reads the undo's row
// again. On receiving the result, the saga closes this undo and sends one that has it.
func (d *Dispatcher) awaitLateResult(ctx context.Context, e *entry) error {
	if e.undoneRow == nil || e.undoneRow.state == bus.OperationDone || !inner.Of(d.bus).RouteInfo(e.undoneRow.command.Type).Call {
		return nil
	}
	for {
		var inTransit bool
		err := d.db.QueryRow(ctx, d.expand(resultInTransitSQL), e.command.Undoes.String(), maxResultWait.Seconds()).Scan(&inTransit)
		switch {
		case err != nil:
			return fmt.Errorf("commands: check the result of the call that %s undoes: %w", e.command.ID, err)
		case !inTransit:
			return d.loadSagaRows(ctx, []*entry{e})
		case !backoff.Sleep(ctx, resultPoll):
			return context.Cause(ctx)
		}
	}
}

// resultInTransitSQL reports whether the command $1 has returned a result in the last $2 seconds, and its saga lacks it.
const resultInTransitSQL = `
SELECT (SELECT o.state = 'done' AND o.content_type <> '' AND o.finished_at > clock_timestamp() - make_interval(secs => $2::float8)
          FROM {schema}.operations o WHERE o.id = $1::uuid) IS TRUE
   AND (SELECT c.state <> 'done' FROM {schema}.saga_commands c WHERE c.command = $1::uuid) IS TRUE`

// onlyAppends reports whether the outcome under the key of c shows all that c has done.
func (d *Dispatcher) onlyAppends(c bus.Command) bool {
	info := inner.Of(d.bus).RouteInfo(c.Type)
	return info.Pure && !info.WithoutKey
}

// withNoEvents gives [flow.CodeNoEvents] to the success of a step's command that only appends, if it has stored no event.
func (d *Dispatcher) withNoEvents(c bus.Command, res result) result {
	if res.noEvents && c.Undoes == uuid.Nil && d.onlyAppends(c) {
		res.code = flow.CodeNoEvents
	}
	return res
}

// skipUndo returns the result of an undo whose [flow.Condition] keeps it from its handler. status and success describe
// the command that it undoes.
func (d *Dispatcher) skipUndo(ctx context.Context, e *entry, status handling.UndoStatus, success result) (_ result, skipped bool, _ error) {
	condition := flow.Condition(e.event.Metadata.Headers[wire.HeaderUndoIf])
	res := result{state: bus.OperationDone, finalized: true}
	switch {
	case condition == "", e.undoneRow != nil && !(status.Known && d.onlyAppends(e.undoneRow.command)):
	case !status.Done:
		res.code = flow.CodeNotStored
	case success.noEvents:
		res.code = flow.CodeNoEvents
	case condition == flow.Probe:
		res.code, res.value, res.contentType = flow.CodeStored, success.value, success.contentType
	case condition == flow.IfFirst:
		var repeats bool
		if err := d.db.QueryRow(ctx, d.expand(repeatsUndoSQL), e.command.ID.String()).Scan(&repeats); err != nil {
			return result{}, false, fmt.Errorf("commands: find the undos before %s: %w", e.command.ID, err)
		} else if repeats {
			res.code = flow.CodeUndoneBefore
		}
	}
	return res, res.code != "", nil
}

// repeatsUndoSQL reports whether the undo $1 equals an earlier one that has succeeded, or is still open.
const repeatsUndoSQL = `
SELECT EXISTS (
  SELECT FROM {schema}.saga_commands u JOIN {schema}.saga_commands earlier USING (saga, key, run, undoes, type, target, data)
   WHERE u.command = $1::uuid AND earlier.intent < u.intent AND (earlier.state = 'done' OR earlier.state = 'sent' AND NOT earlier.closed))`
