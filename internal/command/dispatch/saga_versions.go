package dispatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// errReturned is the error of a command that goes back to its saga.
var errReturned = errors.New("commands: the command waits for its version of the saga")

// returnedResult gives a command back to its saga, which stores it. The command is not
// cancelled, because the saga sends it again with the same ID. Until then, the saga's row prevents a rerun.
func returnedResult(e *entry) result {
	reason := fmt.Sprintf("no handler for command %q: its saga sends it again when a process has its version", e.command.Type)
	return result{state: bus.OperationFailed, code: flow.CodeReturned, reason: reason, finalized: true}
}

// reopenReturned deletes the operations of the returned commands that are sent again, because a dispatcher skips a
// command whose operation has finished.
func (s *SagaSender) reopenReturned(ctx context.Context, tx pgx.Tx, commands []flow.Command) error {
	const sql = `DELETE FROM {schema}.operations WHERE id = ANY ($1::text[]::uuid[]) AND state = 'failed' AND code = $2`
	var ids []string
	for _, c := range commands {
		if c.Again {
			ids = append(ids, c.ID.String())
		}
	}
	if len(ids) == 0 {
		return nil
	}
	_, err := tx.Exec(ctx, pgsql.Expand(sql, s.rows.Schema()), ids, flow.CodeReturned)
	return err
}

// needsSagaVersion reports whether the handler of a saga's command is expected to arrive with the sender's version of
// the saga. That is so for the call of a step, and for any command of a withdrawn version.
func (d *Dispatcher) needsSagaVersion(ctx context.Context, e *entry) (needs bool, err error) {
	if strings.HasPrefix(e.command.Type, "saga."+e.event.Metadata.Headers[wire.HeaderSaga]+".v") {
		return true, nil
	}
	if err := d.db.QueryRow(ctx, d.expand(withdrawnSQL), e.command.ID.String()).Scan(&needs); err != nil {
		return false, fmt.Errorf("commands: check the saga version of command %s: %w", e.command.ID, err)
	}
	return needs, nil
}

const withdrawnSQL = `
SELECT EXISTS (SELECT FROM {schema}.saga_commands c JOIN {schema}.sagas s USING (saga, key, run) JOIN {schema}.saga_names n USING (saga)
                WHERE c.command = $1::uuid AND s.version > n.newest AND n.newest_by <> '')`

// awaitSagaVersion returns a [*handover] while other processes may still claim the command, and then errReturned. The
// wait is at most one lease, because returning a command too early only delays it.
func (d *Dispatcher) awaitSagaVersion(ctx context.Context, e *entry) error {
	h := &handover{
		command: e.command, reason: fmt.Sprintf("no handler for command %q", e.command.Type), unknownType: true,
		until: d.unreadableStart(e).Add(min(cmp.Or(d.cfg.WaitForHandler, d.cfg.Lease), d.cfg.Lease)),
	}
	if err := d.handOverIfWaiting(ctx, h); err != nil || d.handles(e.command.Type) {
		return err
	}
	return errReturned
}
