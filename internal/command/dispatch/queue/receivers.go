package queue

import (
	"crypto/sha256"
	"encoding/binary"
	"time"

	"github.com/jackc/pgx/v5"
)

// Receiver identifies the party that some commands of one lane call. It is a hash, because the name comes from a payload.
// The zero value means none.
//
// A command whose receiver is down is set aside: its row gets the receiver and a late due time. It then no longer
// stands before the commands of other receivers.
type Receiver int64

// Receiver returns the lane's receiver with a name, or 0 for the empty name.
func (l Lane) Receiver(name string) Receiver {
	if name == "" {
		return 0
	}
	sum := sha256.Sum256([]byte(l.Type + "\x00" + l.Tenant + "\x00" + name))
	return Receiver(binary.BigEndian.Uint64(sum[:]) | 1)
}

// Recall asks for the first commands that are set aside for a receiver to be due within some time.
type Recall struct {
	Receiver Receiver
	Commands int
	Within   time.Duration
}

// Recall brings commands forward. Each receiver may occur once. Call it after the statements that set commands aside.
func (t Table) Recall(b *pgx.Batch, recalls []Recall, into Arrivals) {
	if len(recalls) == 0 {
		return
	}
	var receivers, commands, within []int64
	for _, r := range recalls {
		receivers = append(receivers, int64(r.Receiver))
		commands = append(commands, int64(r.Commands))
		within = append(within, r.Within.Microseconds())
	}
	b.Queue(t.sql(recallSQL), receivers, commands, within).Query(into.collect)
}

var recallSQL = `
WITH first AS MATERIALIZED (
  SELECT q.position, ` + nowSQL + ` + ` + intervalSQL("u.within") + ` AS due_at
    FROM unnest($1::bigint[], $2::bigint[], $3::bigint[]) u(receiver, commands, within), LATERAL (
    SELECT q.position FROM {schema}.queued_commands q WHERE q.aside_for = u.receiver AND q.due_at > ` + nowSQL + ` ` + firstDueSQL + ` LIMIT u.commands) q),
changed AS (
  UPDATE {schema}.queued_commands q SET due_at = f.due_at FROM first f
   WHERE q.position = f.position AND q.position = ANY (ARRAY(SELECT position FROM first)) AND (q.due_at > f.due_at) IS TRUE
  RETURNING q.type, q.owner, q.line, q.due_at),` + addLanesSQL

// AsideForSQL is the column aside_for of the row q. Status also reads a schema that lacks the column. The name then
// resolves to the outer NULL.
const AsideForSQL = `(SELECT (SELECT aside_for FROM (SELECT q.*) own) FROM (SELECT NULL::bigint AS aside_for) older)`
