package commandadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox"
)

// ErrRefused means that an action is not possible in the command's state. The error's text says why.
var ErrRefused = errors.New("refused")

// Action is an operator's action on a command, on a [Selection], or on a type.
type Action struct {
	ID uuid.UUID `json:"id"`
	// Command is zero unless the action concerns one command.
	Command uuid.UUID `json:"command"`
	Type    string    `json:"type"`
	// Selection describes the filter of an action on a selection, and Commands counts the commands that it has reached.
	Selection string `json:"selection,omitempty"`
	Commands  int    `json:"commands,omitempty"`
	// Action is retry, cancel, dismiss, pause or resume.
	Action string    `json:"action"`
	Actor  string    `json:"actor"`
	Reason string    `json:"reason,omitempty"`
	At     time.Time `json:"at"`
	// State is waiting, done, refused or, for a selection, incomplete. Result explains it in a sentence, and never quotes
	// a payload.
	State  string `json:"state"`
	Result string `json:"result"`
}

// describe converts a stored result, which is a constant of this package or the state in which the command finished.
func describe(action, result string, commands int) (state, text string) {
	switch {
	case result == "begun":
		return "incomplete", fmt.Sprintf("Commands reached so far: %d. The action is still running, or was interrupted.", commands)
	case result == "ended" && action == "cancel":
		return "done", fmt.Sprintf("Commands cancelled or dismissed: %d. One that had started may still take effect.", commands)
	case result == "ended":
		return "done", fmt.Sprintf("Commands retried: %d.", commands)
	case result == "paused":
		return "done", "The type is paused. Its queued commands stop starting within about a second."
	case result == "resumed":
		return "done", "The type is resumed."
	case result == "" && action == "cancel":
		return "waiting", "The cancellation waits for a dispatcher, or for a running attempt to end. The command may still take effect."
	case result == "":
		return "waiting", "The retry waits for a dispatcher."
	case result == "queued":
		return "done", "The command is queued again."
	case result == "dismissed":
		return "done", "Removed from the failed commands."
	case result == "due":
		return "done", "The backoff has ended, so the next attempt is due now."
	case action == "cancel" && (result == CodeCancelled || result == "expired"):
		return "done", "The command is cancelled, and will not take effect."
	case result == "done":
		return "refused", "Too late: the command has taken effect."
	case result == Failed:
		return "refused", "Too late: the command has failed. Retry it, or cancel it to dismiss it."
	}
	return "refused", "Too late: the command has finished (" + result + ")."
}

// CanRetry reports whether [Admin.Retry] accepts the command.
func (c Command) CanRetry() bool { return c.refusal("retry") == "" }

// CanCancel reports whether [Admin.Cancel] accepts the command.
func (c Command) CanCancel() bool { return c.refusal("cancel") == "" }

// Check returns [ErrRefused], with the reason, unless the action retry or cancel is possible.
func (c Command) Check(action string) error {
	if why := c.refusal(action); why != "" {
		return fmt.Errorf("%s command %s: %w: %s", action, c.ID, ErrRefused, why)
	}
	return nil
}

// refusal returns why an action is not possible, or "".
func (c Command) refusal(action string) string {
	dismiss := "; dismiss it with `" + safetext.Command("daybook command cancel %s", c.ID.String()) + "`"
	switch {
	case c.SagaKey != "":
		return "a saga sent it: use `" + safetext.Command("daybook saga "+action+" %s %s --reason WHY", c.Saga, c.SagaKey) + "`"
	case c.Saga != "":
		return "a reactor sent it: if it fails, see `" + safetext.Command("daybook deadletter list --consumer %s", registry.SagaReplies(c.Saga)) + "`"
	case c.State == Failed && !c.kept:
		return "it failed, and its payload was not kept: send it again under a new key"
	case !c.kept && c.State != Queued && c.State != Running:
		return "too late: its state is " + c.State
	case action == "cancel":
		return ""
	case c.kept && c.keyUsed:
		return "it may have taken effect, or its idempotency key belongs to another command" + dismiss
	case c.kept && c.pastDeadline:
		return "its deadline has passed" + dismiss
	case c.Requested == "cancel":
		return "it is being cancelled"
	case !c.kept && c.RetryAt.IsZero() && c.Attempts > 0:
		return "its next attempt has started"
	case !c.kept && c.RetryAt.IsZero():
		return "it is " + c.State + ", and has not failed"
	}
	return ""
}

// Retry queues a failed command again, with its ID and idempotency key, and reopens its operation. For a command that
// waits for a retry, it ends the backoff.
func (a Admin) Retry(ctx context.Context, id uuid.UUID, actor, reason string) (Action, error) {
	return a.act(ctx, "retry", id, actor, reason)
}

// Cancel dismisses a failed command, or cancels an unfinished one. A running attempt continues, so the action waits until
// a dispatcher has ended the command. Once the action is done, the command cannot take effect.
func (a Admin) Cancel(ctx context.Context, id uuid.UUID, actor, reason string) (Action, error) {
	return a.act(ctx, "cancel", id, actor, reason)
}

const (
	// lockTimeout limits an operator's wait for any lock.
	lockTimeout = 10 * time.Second
	// lockPrefix and a command's ID name the lock of its actions.
	lockPrefix = "daybook command "
)

func checkOperator(v bulk.Validator, actor, reason string) error {
	return cmp.Or(v.Required("actor", actor, 200, "name the operator"), v.Text("reason", reason, 2000, "give a short text"))
}

func (a Admin) act(ctx context.Context, action string, id uuid.UUID, actor, reason string) (done Action, err error) {
	v := bulk.Validator(action + " command " + id.String())
	if err := checkOperator(v, actor, reason); err != nil {
		return done, err
	}
	var c Command
	record := func(action, result string) []any {
		return []any{id.String(), c.position, c.Type, action, actor, reason, result, c.Tenant}
	}
	err = bulk.Tx{LockTimeout: lockTimeout}.Run(ctx, a.DB.(bulk.DB), func(tx pgx.Tx) error {
		a := Admin{DB: tx, Schema: a.Schema}
		if err := bulk.Lock(ctx, tx, lockPrefix+id.String()); err != nil {
			return err
		}
		if c, err = a.Get(ctx, id); err != nil {
			return err
		}
		switch refused := c.Check(action); {
		case refused != nil:
			return refused
		case !c.kept:
			return nil
		case action == "retry":
			if err = a.requeue(ctx, tx, []string{id.String()}); err == nil {
				done, err = a.readAction(ctx, recordSQL, record(action, "queued")...)
			}
		default:
			if err = a.exec(ctx, `DELETE FROM {schema}.failed_commands WHERE id = $1::uuid`, id.String()); err == nil {
				done, err = a.readAction(ctx, recordSQL, record("dismiss", "dismissed")...)
			}
		}
		if err == nil {
			err = tenantsql.CheckFrozen(ctx, tx, a.Schema, c.Tenant)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", v, err)
		}
		return nil
	})
	if err != nil || c.kept {
		return done, err
	}
	var result string
	if action == "retry" && c.stored {
		result = "due"
	}
	err = a.changeQueue(ctx, func(b *pgx.Batch) {
		tenantsql.RefuseFrozen(b, a.Schema, c.Tenant)
		a.queueAction(b, &done, recordSQL, record(action, result)...)
	}, func(b *pgx.Batch, t queue.Table) {
		changeRows(b, t, action, []string{id.String()}, []int64{c.position})
	})
	if err != nil {
		return Action{}, fmt.Errorf("%s: %w", v, err)
	}
	return done, nil
}

// changeRows applies an action to the rows that commands have in the queue, each up to a position.
func changeRows(b *pgx.Batch, t queue.Table, action string, ids []string, through []int64) {
	if action == "cancel" {
		t.Cancel(b, ids, through, queue.Arrivals{})
	} else {
		t.Hurry(b, ids, through, new([]string))
	}
}

// changeQueue commits an audit record and a change of the queue in one round trip, so that a frozen operator cannot keep
// the queue's lock.
func (a Admin) changeQueue(ctx context.Context, record func(*pgx.Batch), change func(*pgx.Batch, queue.Table)) error {
	table := queue.Table{Schema: a.Schema}
	return a.send(ctx, func(b *pgx.Batch) {
		b.Queue(`SELECT set_config('lock_timeout', $1::bigint::text, true)`, lockTimeout.Milliseconds())
		record(b)
		table.Lock(b, queue.Clock{})
		change(b, table)
	})
}

// queueAction is [Admin.readAction] in a batch.
func (a Admin) queueAction(b *pgx.Batch, into *Action, sql string, args ...any) {
	b.Queue(pgsql.Expand(sql, a.Schema), args...).Query(func(rows pgx.Rows) (err error) {
		*into, err = pgx.CollectOneRow(rows, scanAction)
		return err
	})
}

// requeue moves failed commands back to the outbox, in the given order.
func (a Admin) requeue(ctx context.Context, tx pgx.Tx, ids []string) error {
	// An earlier request must get its result from the operation before that is reopened.
	if err := a.exec(ctx, settleSQL+` AND a.command = ANY ($1::text[]::uuid[])`, ids); err != nil {
		return err
	}
	if err := a.exec(ctx, `SELECT {schema}.reopen_command(id::uuid) FROM unnest($1::text[]) id ORDER BY id`, ids); err != nil {
		return err
	}
	messages, err := pgx.CollectRows(a.query(ctx, takeSQL, ids), scanFailed)
	if err != nil {
		return err
	} else if len(messages) < len(ids) {
		return errors.New("a failed command was removed meanwhile: try again")
	}
	// Enqueue merges the metadata of its context. The operator's would change the command's tenant, actor and scope.
	bare, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	return outbox.Schema(a.Schema).Enqueue(bare, tx, messages...)
}

// scanFailed returns the message that sends a failed command again.
func scanFailed(row pgx.CollectableRow) (outbox.Message, error) {
	m := outbox.Message{Topic: "commands"}
	meta := &m.Metadata
	var headers []byte
	var tenants bool
	if err := row.Scan(&m.ID, &m.Key, &m.Type, &m.ContentType, &meta.Tenant, &meta.CorrelationID, &meta.CausationID, &meta.Actor, &headers, &m.Data, &tenants); err != nil {
		return m, err
	}
	if tenants { // the outbox adds the tenant again
		m.Key = tenancy.TrimKey(meta.Tenant, m.Key)
	}
	stored, err := protocol.DecodeHeaders(headers)
	meta.Headers = map[string]string{}
	maps.Copy(meta.Headers, stored)
	meta.Headers[HeaderRetried] = uuid.NewString()
	return m, err
}

// Wait polls until an action no longer waits. It returns [ErrRefused] if the action came too late. If ctx ends first,
// the action keeps waiting.
func (a Admin) Wait(ctx context.Context, action Action) (Action, error) {
	action, err := bulk.Watch[Action]{
		Every: 100 * time.Millisecond, Progress: func(Action) string { return "" }, Ended: func(x Action) bool { return x.State != "waiting" },
		Read: func(ctx context.Context) (Action, error) {
			return a.readAction(ctx, actionsSQL+` WHERE a.id = $1::uuid`, action.ID.String())
		},
	}.Wait(ctx, action)
	if err == nil && action.State == "refused" {
		err = fmt.Errorf("%s command %s: %w: %s", action.Action, action.Command, ErrRefused, action.Result)
	}
	return action, err
}

// History returns the latest 100 actions on a command, newest first. If command is zero, it covers all commands,
// selections and types.
func (a Admin) History(ctx context.Context, command uuid.UUID) ([]Action, error) {
	rows := a.query(ctx, actionsSQL+` WHERE $1::boolean AND a.part_of IS NULL OR a.command = $2::uuid ORDER BY a.at DESC LIMIT 100`, command == uuid.Nil, command.String())
	all, err := pgx.CollectRows(rows, scanAction)
	if err != nil {
		return nil, fmt.Errorf("read the actions on commands: %w", err)
	}
	return all, nil
}

func (a Admin) readAction(ctx context.Context, sql string, args ...any) (Action, error) {
	return pgx.CollectOneRow(a.query(ctx, sql, args...), scanAction)
}

func scanAction(row pgx.CollectableRow) (x Action, err error) {
	err = row.Scan(bulk.Into(&x.ID, &x.Command, &x.Type, &x.Selection, &x.Commands, &x.Action, &x.Actor, &x.Reason, &x.At, &x.Result)...)
	x.State, x.Result = describe(x.Action, x.Result, x.Commands)
	return x, err
}

const (
	// resultSQL derives the result of a request from the operation, so it holds even if the dispatcher cannot read requests.
	resultSQL = `coalesce(nullif(a.result, ''),
       (SELECT CASE WHEN o.state = 'failed' AND o.code = '` + CodeCancelled + `' THEN o.code ELSE o.state END
          FROM {schema}.operations o WHERE o.id = a.command AND o.finished_at IS NOT NULL),
       CASE WHEN a.position <= ` + checkpointSQL + ` AND NOT ` + hasRowSQL + ` THEN 'result unknown' ELSE '' END)`
	settleSQL = `UPDATE {schema}.command_actions a SET result = ` + resultSQL + ` WHERE a.result = '' AND ` + resultSQL + ` <> ''`

	actionColumns = `a.id::text, a.command::text, a.type, a.selection, a.commands, a.action, a.actor, a.reason, a.at, ` + resultSQL
	actionsSQL    = `SELECT ` + actionColumns + ` FROM {schema}.command_actions a`
	recordSQL     = `
INSERT INTO {schema}.command_actions AS a (command, position, type, action, actor, reason, result, tenant) VALUES ($1::uuid, $2, $3, $4, $5, $6, $7, $8)
RETURNING ` + actionColumns

	takeSQL = `
WITH taken AS (DELETE FROM {schema}.failed_commands WHERE id = ANY ($1::text[]::uuid[]) RETURNING *)
SELECT id::text, key, type, content_type, tenant, correlation_id, causation_id, actor, headers, data, ` + tenantsql.HasTenantsSQL + `
  FROM taken ORDER BY array_position($1::text[], id::text)`
)
