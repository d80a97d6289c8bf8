package dispatch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/handling"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/outbox/commands"
)

// sagaRow is a command's row in saga_commands.
type sagaRow struct {
	closed       bool               // the command's step is over
	state        bus.OperationState // "sent" until the saga receives the result
	code, reason string
	done         bool        // the operation has succeeded; read only for a command that was resent or is being undone
	resent       bool        // the outbox may have several copies of the command
	command      bus.Command // has Data only for a command that is being undone
}

// loadSagaRows reads the rows of the saga commands among entries, and of the commands that they undo, in one query.
//
// A step may be closed after its row was read. That is harmless, because a saga closes a step in two cases only. Either
// it sends an undo in the same transaction, and the undo waits for the command and settles it. Or the command cannot
// have had an effect; if it has one anyway, the saga handles the reply as a late one. A batch that contains the undo is
// always read after the step was closed.
func (d *Dispatcher) loadSagaRows(ctx context.Context, entries []*entry) error {
	sagaEntries := slices.DeleteFunc(slices.Clone(entries), func(e *entry) bool { return !e.fromSaga })
	if len(sagaEntries) == 0 || d.assumeSagaRows(sagaEntries) {
		return nil
	}
	var ids, undone []string
	for _, e := range sagaEntries {
		ids = append(ids, e.command.ID.String())
		if e.command.Undoes != uuid.Nil {
			undone = append(undone, e.command.Undoes.String())
		}
	}
	found, err := d.querySagaRows(ctx, ids, undone)
	if err != nil {
		return fmt.Errorf("commands: read saga commands: %w", err)
	}
	for _, e := range sagaEntries {
		e.sagaRow, e.undoneRow, e.sagaReadAt = found[e.command.ID], found[e.command.Undoes], time.Now()
	}
	return nil
}

func (d *Dispatcher) querySagaRows(ctx context.Context, ids, undone []string) (map[uuid.UUID]*sagaRow, error) {
	found := map[uuid.UUID]*sagaRow{}
	b := &pgx.Batch{}
	b.Queue(indexPlansSQL)
	b.Queue(d.sql.sagaRows, ids, append([]string{}, undone...)).Query(func(rows pgx.Rows) error { // nil would be NULL
		for rows.Next() {
			var s sagaRow
			var saga string
			c := &s.command
			if err := rows.Scan(&c.ID, &s.closed, &s.state, &s.code, &s.reason, &s.done, &s.resent, &saga, &c.Type, &c.Target, &c.ContentType, &c.Data); err != nil {
				return err
			}
			if s.state == bus.OperationDone && inner.Of(d.bus).RouteInfo(c.Type).Call {
				s.closed = false // repeat the success, because no operation may have recorded it
			}
			c.Scope, found[c.ID] = sagaScope(saga), &s
		}
		return rows.Err()
	})
	return found, d.db.SendBatch(ctx, b).Close()
}

// finalResult returns the result of a saga command that must not run, or must not run again. It reports false if the
// command may run. s is nil if the saga was removed.
func (s *sagaRow) finalResult() (result, bool) {
	switch {
	case s == nil:
		return result{state: bus.OperationRefused, code: commands.CodeSagaOver, reason: "the command was not executed because its saga has finished and was removed", finalized: true}, true
	case s.closed:
		return result{state: bus.OperationRefused, code: commands.CodeSagaOver, reason: "the command was not executed because its saga step is over", finalized: true}, true
	case s.state.Finished():
		return result{state: s.state, code: s.code, reason: s.reason, finalized: true}, true
	case s.resent && s.done: // the operation keeps the result of the earlier copy
		return result{state: bus.OperationDone, finalized: true}, true
	}
	return result{}, false
}

// runSagaCommand runs a saga's command unless its step is over. For an undo, it first settles the original command.
func (d *Dispatcher) runSagaCommand(ctx context.Context, e *entry, budget timeBudget) (result, error) {
	if res, final := e.sagaRow.finalResult(); final {
		return d.settleClosed(ctx, e, res)
	}
	if e.copyResult != nil {
		return *e.copyResult, nil
	}
	var undone handling.UndoStatus
	if e.command.Undoes != uuid.Nil && budget.timeout > 0 {
		if err := d.awaitUndone(ctx, e); err != nil {
			return result{}, err
		}
		if err := d.awaitLateResult(ctx, e); err != nil {
			return result{}, err
		}
		if res, final := e.sagaRow.finalResult(); final {
			return res, nil
		}
		status, original, settleErr, err := d.settleUndone(ctx, e.undoneRow, e.command)
		switch {
		case err != nil:
			return result{}, err
		case settleErr != nil:
			return d.finalize(ctx, e.command, result{
				state: bus.OperationFailed, code: commands.CodeExhausted, reason: "cannot cancel the command that this one undoes: " + settleErr.Error(),
			})
		}
		if res, skipped, err := d.skipUndo(ctx, e, status, original); skipped || err != nil {
			return res, err
		}
		undone = status
	}
	res, err := d.runAttempts(ctx, e, budget.timeout, undone)
	if err != nil || !res.expiredEarlier {
		return d.withNoEvents(e.command, d.withEarlierAttempts(e, res)), err
	}
	// An undo or another dispatcher has cancelled the command. The saga's row may explain why, so read it again.
	for outages := (backoff.Exponential{}); ; {
		found, err := d.querySagaRows(ctx, []string{e.command.ID.String()}, nil)
		if err == nil {
			if recorded, final := found[e.command.ID].finalResult(); final {
				return recorded, nil
			}
			return res, nil
		}
		if !d.waitIfUnavailable(ctx, pgsql.MarkOwn(err), &outages) || ctx.Err() != nil {
			return res, context.Cause(ctx)
		}
	}
}

// settleClosed completes res, the result of a saga's command that must not run. If the command only appends and its step
// is over, its key shows whether an earlier attempt has stored it.
func (d *Dispatcher) settleClosed(ctx context.Context, e *entry, res result) (result, error) {
	if res.code != commands.CodeSagaOver || e.sagaRow == nil || e.sagaRow.state.Finished() || !d.onlyAppends(e.command) {
		return d.withEffectBeforeClosing(e, res), nil
	}
	switch s, err := d.settle(ctx, e.command); {
	case err != nil:
		return result{}, err
	case s.ok && s.result.state == bus.OperationDone:
		return d.withNoEvents(e.command, s.result), nil
	case s.ok && s.stored:
		return res, nil
	}
	return d.withEffectBeforeClosing(e, res), nil
}

// undoPoll is how often an undo checks whether the command that it undoes still runs.
const undoPoll = 200 * time.Millisecond

// errUndoWaits is the error of an undo whose original command is running. That handler may have external effects.
var errUndoWaits = errors.New("commands: the undo waits for the command that it undoes")

// awaitUndone returns errUndoWaits if a dispatcher may be running the command that e undoes. One that claims the command
// later finds its step over. If the command is unfinished when the leader reads the undo, both go to the table.
func (d *Dispatcher) awaitUndone(ctx context.Context, e *entry) error {
	if !e.turn.claimed || e.undoneRow == nil || e.command.Target != "" && e.command.Target == e.undoneRow.command.Target {
		return nil
	}
	var running bool
	if err := d.sendBatch(ctx, d.db, func(b *pgx.Batch) { d.table.Running(b, e.command.Undoes, &running) }); err != nil {
		return fmt.Errorf("commands: check the command that %s undoes: %w", e.command.ID, err)
	} else if running {
		return errUndoWaits
	}
	return nil
}

// settleUndone cancels the command that undo compensates, unless it has already taken effect. Afterwards neither a late
// delivery nor a frozen process can commit it. success is the command's result, without its value if a dispatcher has
// recorded it. settleErr is set if the cancellation failed, and err if ctx ended.
func (d *Dispatcher) settleUndone(ctx context.Context, original *sagaRow, undo bus.Command) (status handling.UndoStatus, success result, settleErr, err error) {
	switch {
	case original == nil: // it was never sent, or the saga was removed
		return handling.UndoStatus{}, result{}, nil, nil
	case original.done || original.state == bus.OperationDone:
		return handling.UndoStatus{Done: true, Known: true}, result{noEvents: original.code == flow.CodeNoEvents}, nil, nil
	}
	c := original.command
	c.Metadata = undo.Metadata
	var s settlement
	if d.hasOwnHandler(c) { // calling it for its stored outcome would repeat its external effects
		s, err = d.settleWithoutHandler(ctx, c, result{state: bus.OperationExpired})
	} else {
		s, err = d.settle(ctx, c)
	}
	if err == nil && d.onlyAppends(c) && s.result.state != bus.OperationDone && !s.showsNoEffect() { // it may have failed its validation
		s, err = d.settleWithoutHandler(ctx, c, result{state: bus.OperationExpired})
	}
	switch res := s.result; {
	case err != nil:
		return handling.UndoStatus{}, result{}, nil, err
	case s.ok && res.state == bus.OperationDone:
		return handling.UndoStatus{Done: true, Known: true}, res, nil, nil
	case s.showsNoEffect():
		return handling.UndoStatus{Known: true}, result{}, nil, nil
	case s.stored: // an outcome is stored, but the handler does not return it
		return handling.UndoStatus{}, result{}, nil, nil
	case s.ok && res.code != commands.CodePanic: // the type has no idempotency key, or this bus rejects the command
		d.log.Debug("the command being undone cannot be cancelled by idempotency key", "type", c.Type, "id", c.ID, "state", res.state, "code", res.code)
		return handling.UndoStatus{}, result{}, nil, nil
	}
	return handling.UndoStatus{}, result{}, s.err, nil
}

// sagaRowsSQL reads the commands that are about to run ($1) and, with their data, the commands that they undo ($2). It
// also checks the operation, which records a success before the saga does. With EXISTS, PostgreSQL 18 would read
// all operations into a hash table if there were few when it made the plan.
const sagaRowsSQL = `
SELECT c.command::text, c.closed, c.state,
       coalesce(CASE WHEN u.undone AND c.state = 'sent' THEN (SELECT o.code FROM {schema}.operations o WHERE o.id = c.command) END, c.code), c.reason,
       (u.undone OR c.resent_at IS NOT NULL) AND (SELECT o.state = 'done' FROM {schema}.operations o WHERE o.id = c.command) IS TRUE,
       c.resent_at IS NOT NULL,
       c.saga, c.type, c.target, c.content_type, CASE WHEN u.undone THEN c.data ELSE '' END
  FROM {schema}.saga_commands c, LATERAL (SELECT c.command = ANY ($2::text[]::uuid[]) AS undone) u
 WHERE c.command = ANY ($1::text[]::uuid[] || $2::text[]::uuid[])`
