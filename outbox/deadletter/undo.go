package deadletter

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Undo reverses a discard. The dead letter is parked again, and later messages of its partition key are queued behind
// it. If one of them has become a dead letter in the meantime, that dead letter is closed as [Behind]. The consumer's
// worker must then reacquire its lease, which can take a third of the lease duration.
//
// Undo returns a [*RefusedError] if a later message of the key has been processed or discarded, because the reopened
// message would be out of order. Messages of types that the consumer does not handle are ignored. For an inbox, any
// later message of the partition prevents the undo. A relay's discard can never be undone, because the relay notifies
// consumers that the message will not arrive.
func (l *Letters) Undo(ctx context.Context, letter uuid.UUID, o Options) error {
	if err := o.validate(false); err != nil {
		return err
	}
	return l.write(ctx, "undo", func(tx pgx.Tx) error {
		dl, err := l.load(ctx, tx, letter)
		if err != nil {
			return err
		}
		if dl.State != Discarded {
			return refuse("undo", letter, "it is %s, not discarded", dl.State)
		}
		src, err := l.readSource(ctx, tx, dl)
		if err != nil {
			return err
		}
		// The search for later messages can be slow, so it runs before the segment is locked. A second search under the
		// lock covers only the positions applied in between.
		seen := dl.Position
		if err := l.checkNoLaterMessage(ctx, tx, dl, src, &seen); err != nil {
			return err
		}
		segment, waiting, err := l.lockSegment(ctx, tx, dl)
		switch {
		case err != nil:
			return err
		case segment == nil:
			return refuse("undo", letter, "%s v%d is no longer installed", dl.Consumer, dl.Version)
		case waiting != nil && waiting.First.Before(dl.Position):
			return refuse("undo", letter, "its key is blocked at the earlier position %s: redrive or discard that message first", waiting.First)
		}
		if err := l.checkNoLaterMessage(ctx, tx, dl, src, &seen); err != nil {
			return err
		}
		if err := l.checkPassed(ctx, tx, dl, src); err != nil {
			return err
		}
		rebuilding, err := l.owner(dl.Consumer, l.ref(dl).Shadow().Version).LeavesOut(ctx, tx, dl.ID)
		if err != nil {
			return err
		}
		if rebuilding && dl.Version > 0 { // the trigger note_discard refuses if the rebuild starts after this check
			return refuse("undo", letter, "a running rebuild of %s leaves the message out: try again when it has ended", dl.Consumer)
		}
		switch ok, requeued, err := l.owner(dl.Consumer, dl.Version).Reopen(ctx, tx, dl.stored(), o.by()); {
		case err != nil:
			return err
		case !ok:
			return refuse("undo", letter, "it was changed concurrently: check its state and try again")
		case requeued > 0 && src.held: // the later dead letter's payload cannot be put back among the held messages
			return refuse("undo", letter, "a later message of its key is now a dead letter: redrive or discard that one, and apply this one manually")
		}
		// An idle worker without blocked keys would not notice the change, so its lease is revoked too.
		return registry.ParkedChanged(ctx, tx, l.ref(dl), *segment, true)
	})
}

// source describes where a consumer's messages come from.
type source struct {
	topic    string // the outbox topic; empty if the consumer reads the log
	external bool   // the messages come from another store
	replays  bool   // the consumer is a projection, which can start again from the beginning
	held     bool   // queued messages are stored in the table held instead of being read again
	// types are the message types that the consumer handles. It is empty if the consumer handles all types, or has not
	// stored the list.
	types []string
}

func (l *Letters) readSource(ctx context.Context, tx pgx.Tx, dl Letter) (source, error) {
	var kind registry.Kind
	var sourceName string
	var types []string
	err := tx.QueryRow(ctx, l.sql(sourceSQL), dl.Consumer, dl.Version).Scan(&kind, &sourceName, &types)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return source{}, nil // the consumer is not installed, which Undo refuses when it finds no segment
	case err != nil:
		return source{}, err
	case kind == registry.Relay:
		return source{}, refuse("undo", dl.ID, "consumers may have been notified of the discard, and would drop the message: enqueue it again")
	case kind.IsForeign():
		return source{external: true, held: true}, nil
	case sourceName != "":
		topic, _ := registry.TopicOf(sourceName)
		return source{topic: topic, replays: kind.IsProjection(), held: true, types: types}, nil
	}
	return source{replays: kind.IsProjection(), types: types}, nil
}

var sourceSQL = `
SELECT c.kind, c.source, coalesce(` + versions.TypesSQL("$1", "$2") + `,
         (SELECT n.types FROM {schema}.saga_names n WHERE c.kind = 'saga' AND c.consumer = ` + registry.SagaConsumerSQL("n.saga") + `), '{}')
  FROM (` + registry.InputSQL + `) c`

// checkPassed refuses the undo while a projection that has started again is still before the message. Blocking the key
// would then skip its earlier messages for good.
func (l *Letters) checkPassed(ctx context.Context, tx pgx.Tx, dl Letter, src source) error {
	if !src.replays || dl.Topic != "" {
		return nil
	}
	var passed bool
	err := tx.QueryRow(ctx, l.sql("SELECT "+passedSQL+" >= $3"), dl.Consumer, dl.Version, dl.Position.Ordinal(), dl.Sequence, dl.Partition).Scan(&passed)
	if err != nil || passed {
		return err
	}
	return refuse("undo", dl.ID, "%s has started again from the beginning: try again when it has caught up", dl.Consumer)
}

// passedSQL is the position up to which a consumer has passed the key $4 of partition $5, and has no backlog of its tenant.
var passedSQL = `least(` + registry.AppliedSQL("$1", "$2", "$5") + `, ` + parking.BacklogStartSQL("$1", "$2", "$4", "$5") + ` - 1)`

// reachedSQL finds the position up to which all messages of a key were applied or discarded.
var reachedSQL = `SELECT coalesce((SELECT p.first_position - 1 FROM (` + blockedKeySQL + `) p), ` + passedSQL + `, 0)`

// checkNoLaterMessage refuses the undo if the consumer has applied or discarded a message of the key after the position
// seen. It ignores unhandled types, and advances seen to the last position that it checked.
func (l *Letters) checkNoLaterMessage(ctx context.Context, tx pgx.Tx, dl Letter, src source, seen *eventstore.Position) error {
	var through eventstore.Position
	err := tx.QueryRow(ctx, l.sql(reachedSQL), dl.Consumer, dl.Version, dl.Topic, dl.Sequence, dl.Partition).Scan(bulk.Into(&through)...)
	after := *seen
	if err != nil || !through.After(after) {
		return err
	}
	*seen = through
	if src.external {
		return refuse("undo", dl.ID, "its partition has advanced to position %s, so a later message of its key may have been processed", through)
	}
	later, err := l.findLater(ctx, tx, dl, src, after.Ordinal(), through.Ordinal())
	if err != nil || len(later) == 0 {
		return err
	}
	at := later[0]
	var other uuid.UUID
	err = tx.QueryRow(ctx, l.sql(letterAtSQL), dl.Consumer, dl.Version, dl.Topic, at).Scan(&other)
	if err == nil {
		return refuse("undo", dl.ID, "position %d, a later message of its key, was discarded since: undo dead letter %s first", at, other)
	} else if !errors.Is(err, pgx.ErrNoRows) {
		return err
	}
	return refuse("undo", dl.ID, "position %d, a later message of its key, has taken effect since: this one would be out of order", at)
}

// findLater returns the position of the first message of the key in (after, through] that the consumer handles, if any.
func (l *Letters) findLater(ctx context.Context, tx pgx.Tx, dl Letter, src source, after, through int64) ([]int64, error) {
	if src.topic == "" {
		return eventlog.Reader{DB: tx, Schema: l.cfg.Schema}.Positions(ctx, eventlog.Query{
			After: after, Through: through, Types: src.types, Limit: 1,
			Where: `e.partition = $1 AND (e.partition_key = $2 OR e.partition_key = '' AND e.stream_id = $2)`, Args: []any{dl.Partition, dl.Sequence},
		})
	}
	var cleaned bool
	if err := tx.QueryRow(ctx, l.sql(`SELECT `+eventlog.CleanedSQL+` > $1`), dl.Position.Ordinal()).Scan(&cleaned); err != nil {
		return nil, err
	} else if cleaned {
		return nil, refuse("undo", dl.ID, "the outbox has been cleaned beyond it, so a later message of its key may have been sent")
	}
	rows, _ := tx.Query(ctx, l.sql(laterMessageSQL), after, through, dl.Partition, dl.Sequence, pgsql.NotNull(src.types), src.topic)
	later, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	if err != nil || len(later) > 0 {
		return later, err
	}
	return nil, eventlog.RequireMessages(ctx, tx, l.cfg.Schema, after, through)
}

var laterMessageSQL = `
SELECT e.position FROM ` + eventlog.MessagesSQL("o.*", "$1::bigint", "$2") + ` o, ` + eventlog.ContentsSQL + ` e
 WHERE o.partition = $3 AND o.topic = $6 AND o.key = $4 AND e.position > $1 AND e.position <= $2 AND ` + upcast.SelectsSQL("$5::text[]") + `
 ORDER BY e.position LIMIT 1`

const letterAtSQL = `
SELECT letter FROM {schema}.letters WHERE consumer = $1 AND version = $2 AND topic = $3 AND position = $4 AND state = 'discarded'`
