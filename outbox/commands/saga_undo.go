package commands

import (
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/backoff"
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
	//lint:ignore SA1019 RouteInfo is deprecated only for applications.
	if e.undoneRow == nil || e.undoneRow.state == bus.OperationDone || !d.bus.RouteInfo(e.undoneRow.command.Type).Call {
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
