package commandadmin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/queue"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// HandBack waits for a lock for handBackLockWait at a time, because writers queue behind it. It gives up after handBackFor.
const (
	handBackLockWait = 200 * time.Millisecond
	handBackFor      = time.Minute
)

// HandBack moves the waiting commands back to the outbox, where a dispatcher of release b12a9cb finds them. It returns
// the number of unfinished commands that it has copied. It changes everything or nothing, and returns [ErrRefused] while
// a newer dispatcher runs. a.DB must not be a transaction, and its role must own the schema.
func (a Admin) HandBack(ctx context.Context) (copied int, err error) {
	table := queue.Table{Schema: a.Schema}
	if err := table.MakeRoom(ctx, a.DB); err != nil {
		return 0, fmt.Errorf("hand back the waiting commands: %w", err)
	}
	var delay backoff.Exponential
	for began := time.Now(); ; {
		copied, err = a.handBackOnce(ctx, table)
		switch locked := pgsql.Is(err, pgsql.LockNotAvailable); {
		case err == nil:
			return copied, nil
		case errors.Is(err, queue.ErrRunning):
			return 0, fmt.Errorf("hand back the waiting commands: %w: %v: stop the workers of this release, and try again (a killed one counts until its lease ends)", ErrRefused, err)
		case locked && time.Since(began) > handBackFor:
			return 0, fmt.Errorf("hand back the waiting commands: %w: let the transactions that write to the outbox end, and try again", err)
		case !locked || !delay.Sleep(ctx):
			return 0, fmt.Errorf("hand back the waiting commands: %w", err)
		}
	}
}

func (a Admin) handBackOnce(ctx context.Context, table queue.Table) (copied int, err error) {
	dispatcher := registry.Ref{Store: a.Schema, Name: "commands", Version: 1}
	err = bulk.Tx{LockTimeout: handBackLockWait}.Run(ctx, a.DB.(bulk.DB), func(tx pgx.Tx) error {
		a.DB = tx
		moved, err := table.HandBack(ctx, tx, dispatcher, func(moved queue.Moved) error { return a.moveRequests(ctx, moved) })
		copied = len(moved.To)
		return err
	})
	return copied, err
}

// moveRequests makes the waiting retries and cancellations apply to the copies of their commands. A cancellation that
// only the command's row records becomes a request.
func (a Admin) moveRequests(ctx context.Context, moved queue.Moved) error {
	if err := a.exec(ctx, requestCancelledSQL); err != nil {
		return err
	}
	return a.exec(ctx, moveRequestsSQL, moved.From, moved.To)
}

const (
	requestCancelledSQL = `
INSERT INTO {schema}.command_actions (command, position, type, action, actor, reason, result, tenant)
SELECT q.id, q.position, q.type, 'cancel', 'dispatcher', 'cancelled before it was handed back', '', q.owner FROM {schema}.queued_commands q
 WHERE q.cancelled AND NOT EXISTS (
   SELECT FROM {schema}.command_actions a WHERE a.command = q.id AND a.action = 'cancel' AND a.result = '' AND a.position >= q.position)`

	moveRequestsSQL = `
UPDATE {schema}.command_actions a SET position = u.copy FROM unnest($1::bigint[], $2::bigint[]) u(position, copy) WHERE a.result = '' AND a.position = u.position`
)
