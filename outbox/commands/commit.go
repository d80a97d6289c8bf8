package commands

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox"
)

// batch is the work of one commit: verdicts, their replies, and new offers. It implements consumer.Plan.
type batch struct {
	*Dispatcher
	ends    []*entry // by ID, which is the lock order
	replies []*entry // those that this commit finishes and whose sender wants a reply
	offers  []any    // the arguments of offerSQL, if any
}

// newBatch keeps the first verdict of a command that was sent twice.
func newBatch(d *Dispatcher, ended []*entry) *batch {
	ends := slices.Clone(ended)
	slices.SortStableFunc(ends, func(x, y *entry) int { return bytes.Compare(x.command.ID[:], y.command.ID[:]) })
	return &batch{Dispatcher: d, ends: slices.CompactFunc(ends, func(x, y *entry) bool { return x.command.ID == y.command.ID })}
}

// began returns when its first command started, or latest if that is earlier.
func (b *batch) began(latest time.Time) time.Time {
	for _, e := range b.ends {
		if !e.began.IsZero() && e.began.Before(latest) {
			latest = e.began
		}
	}
	return latest
}

// Load stores the offers and finishes the operations.
func (b *batch) Load(q *pgx.Batch) {
	q.Queue(indexPlansSQL)
	if b.offers != nil {
		q.Queue(b.expand(offerSQL), b.offers...)
	}
	if len(b.ends) > 0 {
		b.cfg.probe(probeRan)
		q.Queue(b.sql.finish, finishArgs(b.ends)...).Query(func(rows pgx.Rows) (err error) {
			b.replies, err = awaitingReply(rows, b.ends)
			return err
		})
	}
}

// Apply sends the replies.
func (b *batch) Apply(ctx context.Context, tx pgx.Tx, _ *pgx.Batch) error {
	err := b.sendReplies(ctx, tx, b.replies)
	b.cfg.probe(probeReplied)
	return err
}

// Committed wakes those who wait for the verdicts.
func (b *batch) Committed() {
	notifyWatchers(b.ends)
	if len(b.replies) > 0 {
		b.cfg.Wake()
	}
}

func notifyWatchers(entries []*entry) {
	ids := make([]uuid.UUID, len(entries))
	for i, e := range entries {
		ids[i] = e.command.ID
	}
	changes.tell(ids)
}

// awaitingReply reads the result of finishSQL. It returns the entries that it finished and whose sender wants a reply.
func awaitingReply(rows pgx.Rows, ends []*entry) (asked []*entry, err error) {
	var id uuid.UUID
	_, err = pgx.ForEachRow(rows, []any{&id}, func() error {
		i, found := slices.BinarySearchFunc(ends, id, func(e *entry, id uuid.UUID) int { return bytes.Compare(e.command.ID[:], id[:]) })
		if found && ends[i].command.ReplyTo != "" {
			asked = append(asked, ends[i])
		}
		return nil
	})
	return asked, err
}

// sendReplies writes replies into the outbox. One that cannot be sent at all is named in the log; it must not hold what
// follows.
func (b *batch) sendReplies(ctx context.Context, tx pgx.Tx, ends []*entry) error {
	var messages []outbox.Message
	for _, e := range ends {
		m, err := replyTo(e)
		if err != nil {
			b.log.Error("a reply cannot be sent", "id", e.command.ID, "error", err)
			continue
		}
		messages = append(messages, m)
	}
	err := b.outbox.Enqueue(ctx, tx, messages...)
	if !errors.Is(err, eventstore.ErrInvalid) {
		return err
	}
	for _, m := range messages {
		if err := b.outbox.Enqueue(ctx, tx, m); errors.Is(err, eventstore.ErrInvalid) {
			b.log.Error("a reply cannot be sent", "id", m.Metadata.CausationID, "error", err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func finishArgs(ends []*entry) []any {
	n := len(ends)
	var ids, scopes, types, states, notes, codes, reasons, contentTypes, streams, tokens []string
	fractions, results, versions := make([]float32, n), make([][]byte, n), make([]int64, n)
	deadlines, accepted, ages := make([]*time.Time, n), make([]time.Time, n), make([]*float64, n)
	for i, e := range ends {
		c, v := e.command, e.verdict
		fraction, note := e.said.last()
		if v.state == bus.OperationDone {
			fraction = 1
		}
		ids, scopes, types, states = append(ids, c.ID.String()), append(scopes, scopeOf(c)), append(types, c.Type), append(states, string(v.state))
		notes, codes, reasons = append(notes, note), append(codes, v.code), append(reasons, v.reason)
		contentTypes, streams, tokens = append(contentTypes, v.contentType), append(streams, textOf(v.stream)), append(tokens, textOf(v.token))
		fractions[i], results[i], versions[i] = float32(fraction), append([]byte{}, v.result...), int64(v.version)
		deadlines[i] = deadlineOf(c)
		accepted[i] = e.event.RecordedAt
		if v.state != bus.OperationExpired && !e.began.IsZero() {
			age := time.Since(e.began).Seconds()
			ages[i] = &age
		}
	}
	return []any{ids, scopes, types, states, fractions, notes, codes, reasons, contentTypes, results, streams, versions, tokens, deadlines, accepted, ages}
}

func runArgs(running []runner) []any {
	var ids, notes []string
	var fractions []float32
	var ages []float64
	for _, r := range running {
		ids, notes = append(ids, r.command.ID.String()), append(notes, r.note)
		fractions, ages = append(fractions, float32(r.fraction)), append(ages, r.age.Seconds())
	}
	return []any{ids, fractions, notes, ages}
}

const (
	// The first end counts. A command that was sent without a queue gets its row here, so that its end is told once.
	finishSQL = `
INSERT INTO {schema}.operations AS o (id, scope, type, state, progress, note, code, reason, content_type, result, stream, version, token,
       deadline, accepted_at, started_at, changed_at, finished_at)
SELECT u.id::uuid, u.scope, u.type, u.state, u.progress, u.note, u.code, u.reason, u.content_type, u.result, u.stream, u.version, u.token,
       u.deadline, u.accepted, t.now - make_interval(secs => u.age), t.now, t.now
  FROM (SELECT clock_timestamp() AS now) t,
       unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::real[], $6::text[], $7::text[], $8::text[], $9::text[], $10::bytea[],
              $11::text[], $12::bigint[], $13::text[], $14::timestamptz[], $15::timestamptz[], $16::double precision[])
       AS u(id, scope, type, state, progress, note, code, reason, content_type, result, stream, version, token, deadline, accepted, age)
ON CONFLICT (id) DO UPDATE
   SET state = excluded.state, progress = excluded.progress, note = excluded.note, code = excluded.code, reason = excluded.reason,
       content_type = excluded.content_type, result = excluded.result, stream = excluded.stream, version = excluded.version,
       token = excluded.token, started_at = coalesce(o.started_at, excluded.started_at), changed_at = excluded.changed_at,
       finished_at = excluded.finished_at, revision = o.revision + 1
 WHERE o.finished_at IS NULL
RETURNING o.id::text`

	runSQL = `
UPDATE {schema}.operations AS o
   SET state = 'running', progress = u.progress, note = u.note, changed_at = clock_timestamp(), revision = o.revision + 1,
       started_at = coalesce(o.started_at, clock_timestamp() - make_interval(secs => u.age))
  FROM unnest($1::text[], $2::real[], $3::text[], $4::double precision[]) AS u(id, progress, note, age)
 WHERE o.id = ANY ($1::text[]::uuid[]) AND o.id::text = u.id AND o.finished_at IS NULL`
)
