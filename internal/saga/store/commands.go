package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Command is an outgoing command. For a reactor's command, From has the event's tenant and ID as its key and run 0, and
// Position is the event's position.
type Command struct {
	flow.Command
	From     ID
	Metadata eventstore.Metadata
	Position int64
	// PartitionKey is the stored form of Target. Only the commands of instances have it.
	PartitionKey string
	// Executed is set if the command succeeded in the transaction that sends it. Closed is set if its step ended there.
	Executed, Closed bool
}

// Send records a new command. For a command that is sent again, it records only the time, and discards
// the result and reopens the command if it is to run again.
func (c *Changes) Send(s Command) {
	if s.Rerun {
		c.rerun.add(s.ID.String())
	}
	if s.Again {
		c.resent.add(s.ID.String())
		return
	}
	c.sent.add(s.ID.String(), s.From.Key, s.From.Run, s.Step, string(s.Direction), s.Intent, nullableID(s.Undoes), s.Type, s.Target,
		s.ContentType, pgsql.NotNull(s.Data), s.Position, s.Executed, s.Closed)
}

// Close stops dispatchers from executing a command.
func (c *Changes) Close(command uuid.UUID) { c.closed.add(command.String()) }

// Reply records the result of a command, and closes it if closed is set. Call it at most once per command and transaction.
func (c *Changes) Reply(r flow.Reply, closed bool) {
	c.replied.add(r.Command.String(), string(r.State), safetext.Clean(r.Code), safetext.Clean(r.Reason), r.At, closed)
}

// InsertOnce records a reactor's commands, and calls inserted for each one that is new. It skips events whose commands
// were already cleaned up.
func (s Store) InsertOnce(b *pgx.Batch, commands []Command, inserted func(uuid.UUID)) {
	if len(commands) == 0 {
		return
	}
	var c Changes
	for _, command := range commands {
		c.Send(command)
	}
	b.Queue(IndexPlans)
	b.Queue(s.sql(insertOnceSQL), c.sent.appendTo(s.Saga, s.Now())...).Query(func(rows pgx.Rows) error {
		ids, err := pgx.CollectRows(rows, pgx.RowTo[uuid.UUID])
		for _, id := range ids {
			inserted(id)
		}
		return err
	})
}

// Origin identifies the instance and step that sent a command.
type Origin struct {
	flow.Origin
	From  ID
	State string // "sent", or the state of the command's reply

	Type, Target string
}

// Origins looks up the commands with the given IDs, and adds those of this saga to found.
func (s Store) Origins(b *pgx.Batch, ids []string, found map[uuid.UUID]Origin) {
	b.Queue(s.sql(originsSQL), s.Saga, ids).Query(func(rows pgx.Rows) error {
		var o Origin
		_, err := pgx.ForEachRow(rows, []any{&o.ID, &o.From.Key, &o.From.Run, &o.Step, &o.Direction, &o.Intent, &o.State, &o.Type, &o.Target}, func() error {
			found[o.ID] = o
			return nil
		})
		return err
	})
}

// Reload fills in the stored contents of a command that is to be sent again. The error matches [pgx.ErrNoRows] if the
// command is not stored.
func (s Store) Reload(ctx context.Context, tx pgx.Tx, c *flow.Command) error {
	const sql = `SELECT undoes::text, type, target, content_type, data FROM {schema}.saga_commands WHERE command = $1::text::uuid`
	err := tx.QueryRow(ctx, s.sql(sql), c.ID.String()).Scan(&c.Undoes, &c.Type, &c.Target, &c.ContentType, &c.Data)
	return s.wrap("read a sent command", err)
}

// RepliesRunning reads whether the saga's reply consumer is neither paused nor stopped.
func (s Store) RepliesRunning(b *pgx.Batch, running *bool) {
	sql := "SELECT " + registry.StateSQL("$1", "$2") + " IS NOT DISTINCT FROM 'running'"
	b.Queue(s.sql(sql), RepliesConsumer(s.Saga), ConsumerVersion).QueryRow(scan(running))
}

// ReplyRedriven reports whether a redrive has led to the delivery of a reply. The reply is then a parked dead letter,
// which nothing else delivers again, or it has waited behind one.
func (s Store) ReplyRedriven(ctx context.Context, tx pgx.Tx, reply *eventstore.RecordedEvent) (redriven bool, err error) {
	sql := `SELECT EXISTS (SELECT FROM (` + parking.OpenSQL + `) l WHERE consumer = $1 AND version = $2 AND state = 'parked' AND id = $3::text::uuid)
    OR ` + parking.RedrivenSQL("$1", "$2", "$4", "$5")
	err = tx.QueryRow(ctx, s.sql(sql), RepliesConsumer(s.Saga), ConsumerVersion, reply.ID.String(), reply.PartitionKey, reply.Position.Ordinal()).Scan(&redriven)
	return redriven, s.wrap("read the dead letter of a reply", err)
}

const insertCommandsSQL = `
INSERT INTO {schema}.saga_commands (command, saga, key, run, step, direction, intent, undoes, type, target, content_type, data, position, sent_at,
       state, replied_at, closed)
SELECT u.id::uuid, $1, u.key, u.run, u.step, u.direction, u.intent, u.undoes::uuid, u.type, u.target, u.content_type, u.data, u.position,
       coalesce($2::timestamptz, clock_timestamp()), CASE WHEN u.executed THEN 'done' ELSE 'sent' END,
       CASE WHEN u.executed THEN coalesce($2::timestamptz, clock_timestamp()) END, u.closed
  FROM unnest($3::text[], $4::text[], $5::int[], $6::text[], $7::text[], $8::int[], $9::text[], $10::text[], $11::text[], $12::text[],
              $13::bytea[], $14::bigint[], $15::boolean[], $16::boolean[])
       AS u(id, key, run, step, direction, intent, undoes, type, target, content_type, data, position, executed, closed)`

const insertOnceSQL = insertCommandsSQL + `
 WHERE u.position > coalesce((SELECT n.cleaned_through FROM {schema}.saga_names n WHERE n.saga = $1), 0)
   AND (SELECT true` + markersSQL + ` AND m.entry = u.position) IS NULL
ON CONFLICT (command) DO NOTHING
RETURNING command::text`

// resentSQL also forgets the result of a command that a dispatcher returned, so that the command can run.
const resentSQL = `
UPDATE {schema}.saga_commands
   SET resent_at = coalesce($1::timestamptz, clock_timestamp()),
       state = CASE WHEN ` + returnedCondition + ` THEN 'sent' ELSE state END,
       code = CASE WHEN ` + returnedCondition + ` THEN '' ELSE code END,
       reason = CASE WHEN ` + returnedCondition + ` THEN '' ELSE reason END,
       replied_at = CASE WHEN ` + returnedCondition + ` THEN NULL ELSE replied_at END
 WHERE command = ANY ($2::text[]::uuid[])`

const returnedCondition = `state = 'failed' AND code = '` + flow.CodeReturned + `'`

const rerunSQL = `
UPDATE {schema}.saga_commands SET state = 'sent', code = '', reason = '', replied_at = NULL, closed = false
 WHERE command = ANY ($1::text[]::uuid[])`

const closeSQL = `UPDATE {schema}.saga_commands SET closed = true WHERE command = ANY ($1::text[]::uuid[]) AND NOT closed`

// repliedSQL updates by ctid, which is safe because no other transaction can move these rows: their instances are
// locked, and only the owner of the replies consumer updates a reactor's commands.
const repliedSQL = `
UPDATE {schema}.saga_commands c SET state = u.state, code = u.code, reason = u.reason, replied_at = u.at, closed = c.closed OR u.closed
  FROM unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::timestamptz[], $6::boolean[]) AS u(id, state, code, reason, at, closed)
 CROSS JOIN LATERAL (SELECT x.ctid AS place FROM {schema}.saga_commands x WHERE x.command = u.id::uuid OFFSET 0) r
 WHERE c.ctid = r.place`

const originsSQL = `
SELECT c.command::text, c.key, c.run, c.step, c.direction, c.intent, c.state, c.type, c.target
  FROM unnest($2::text[]) u(id)
  CROSS JOIN LATERAL (SELECT x.* FROM {schema}.saga_commands x WHERE x.command = u.id::uuid OFFSET 0) c
 WHERE c.saga = $1`
