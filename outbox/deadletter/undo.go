package deadletter

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Undo puts a discarded letter back: it waits for people again, and everything later of its sequence waits behind it. A
// letter of the sequence that has failed meanwhile is closed as [Behind].
//
// It is refused, with a [*RefusedError] that names the position, when something later of the sequence has taken effect or
// has been discarded since: the message would come after it. Messages of types that the consumer does not handle do not
// count. For an inbox, any later message of the partition does. A relay's letter is never put back:
// the relay tells consumers that a discarded message never comes.
func (l *Letters) Undo(ctx context.Context, letter uuid.UUID, o Options) error {
	if err := o.validate(false); err != nil {
		return err
	}
	return l.write(ctx, "undo", func(tx pgx.Tx) error {
		d, err := l.load(ctx, tx, letter)
		if err != nil {
			return err
		}
		if d.State != Discarded {
			return refuse("undo", letter, "it is %s, not discarded", d.State)
		}
		src, err := l.source(ctx, tx, d)
		if err != nil {
			return err
		}
		// The slow search runs before the segment is locked. The second one covers only the positions applied since.
		seen := d.Position
		if err := l.nothingLater(ctx, tx, d, src, &seen); err != nil {
			return err
		}
		segment, waiting, err := l.lock(ctx, tx, d)
		switch {
		case err != nil:
			return err
		case segment == nil:
			return refuse("undo", letter, "%s v%d is no longer installed", d.Consumer, d.Version)
		case waiting != nil && waiting.First.Before(d.Position):
			return refuse("undo", letter, "its key is blocked at the earlier position %s: redrive or discard that message first", waiting.First)
		}
		if err := l.nothingLater(ctx, tx, d, src, &seen); err != nil {
			return err
		}
		switch ok, requeued, err := l.owner(d.Consumer, d.Version).Reopen(ctx, tx, d.stored(), o.by()); {
		case err != nil:
			return err
		case !ok:
			return refuse("undo", letter, "it was changed concurrently: check its state and try again")
		case requeued > 0 && src.held: // its payload would have to be inserted before the held messages
			return refuse("undo", letter, "a later message of its key is now a dead letter: redrive or discard that one, and apply this one manually")
		}
		// An idle owner without blocked keys would not notice a new revision, so it also loses its lease.
		return registry.ParkedChanged(ctx, tx, l.ref(d), *segment, true)
	})
}

// source is where the messages of a consumer come from.
type source struct {
	topic string // of its outbox rows; empty for the whole log
	alien bool   // nowhere in this store
	held  bool   // what is queued is held, not read again
	// types are those that the consumer handles; empty if it handles all, or has not stored them.
	types []string
}

func (l *Letters) source(ctx context.Context, tx pgx.Tx, d Letter) (source, error) {
	var kind, carries string
	var types []string
	err := tx.QueryRow(ctx, l.sql(sourceSQL), d.Consumer, d.Version).Scan(&kind, &carries, &types)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return source{}, nil // refused when its segment is not there either
	case err != nil:
		return source{}, err
	case kind == "relay":
		return source{}, refuse("undo", d.ID, "consumers may have been notified of the discard, and would drop the message: enqueue it again")
	case kind == "inbox":
		return source{alien: true, held: true}, nil
	case carries != "":
		const prefix = "topic "
		return source{topic: carries[min(len(prefix), len(carries)):], held: true, types: types}, nil
	}
	return source{types: types}, nil
}

const sourceSQL = `
SELECT c.kind, c.source, coalesce(
         (SELECT v.types FROM {schema}.projection_versions v WHERE v.consumer = c.consumer AND v.version = c.version),
         (SELECT n.types FROM {schema}.saga_names n WHERE c.kind = 'saga' AND c.consumer = 'saga-' || n.saga), '{}')
  FROM {schema}.consumers c WHERE c.consumer = $1 AND c.version = $2`

// reachedSQL finds the position up to which all messages of a key were applied or discarded.
const reachedSQL = `
SELECT coalesce((SELECT p.first_position - 1 FROM {schema}.parked p WHERE p.consumer = $1 AND p.version = $2 AND p.topic = $3 AND p.sequence = $4),
  greatest((SELECT max(s.floor) FROM {schema}.segments s WHERE s.consumer = $1 AND s.version = $2 AND s.first_partition <= $5 AND s.last_partition >= $5),
           (SELECT max(c.applied) FROM {schema}.checkpoints c WHERE c.consumer = $1 AND c.version = $2 AND c.partition = $5)), 0)`

// nothingLater refuses if a handled message of the key after seen was applied or discarded. It advances seen.
func (l *Letters) nothingLater(ctx context.Context, tx pgx.Tx, d Letter, src source, seen *eventstore.Position) error {
	var through eventstore.Position
	err := tx.QueryRow(ctx, l.sql(reachedSQL), d.Consumer, d.Version, d.Topic, d.Sequence, d.Partition).Scan(bulk.Into(&through)...)
	after := *seen
	if err != nil || !through.After(after) {
		return err
	}
	*seen = through
	if src.alien {
		return refuse("undo", d.ID, "its partition has advanced to position %s, so a later message of its key may have been processed", through)
	}
	var at int64
	types, firstHandled := pgsql.NotNull(src.types), " AND "+upcast.SelectsSQL("$5::text[]")+" ORDER BY e.position LIMIT 1"
	if src.topic == "" {
		err = tx.QueryRow(ctx, l.sql(laterEventSQL+firstHandled), after.Ordinal(), through.Ordinal(), d.Partition, d.Sequence, types).Scan(&at)
	} else {
		var cleaned bool
		if err = tx.QueryRow(ctx, l.sql(cleanedSQL), d.Position.Ordinal()).Scan(&cleaned); err != nil {
			return err
		} else if cleaned {
			return refuse("undo", d.ID, "the outbox has been cleaned beyond it, so a later message of its key may have been sent")
		}
		err = tx.QueryRow(ctx, l.sql(laterMessageSQL+firstHandled), after.Ordinal(), through.Ordinal(), d.Partition, d.Sequence, types, src.topic).Scan(&at)
	}
	switch {
	case errors.Is(err, pgx.ErrNoRows): // unless a detached table partition hides it
		_, err = tx.Exec(ctx, l.sql(`SELECT {schema}.require_history($1::bigint, $2::bigint)`), after.Ordinal(), through.Ordinal())
		return err
	case err != nil:
		return err
	}
	var other uuid.UUID
	err = tx.QueryRow(ctx, l.sql(letterAtSQL), d.Consumer, d.Version, d.Topic, at).Scan(&other)
	if err == nil {
		return refuse("undo", d.ID, "position %d, a later message of its key, was discarded since: undo letter %s first", at, other)
	} else if !errors.Is(err, pgx.ErrNoRows) {
		return err
	}
	return refuse("undo", d.ID, "position %d, a later message of its key, has taken effect since: this one would be out of order", at)
}

const laterEventSQL = `
SELECT e.position FROM {schema}.events e
 WHERE e.position > $1 AND e.position <= $2 AND e.partition = $3 AND (e.partition_key = $4 OR e.partition_key = '' AND e.stream_id = $4)`

// laterMessageSQL reads rows of the outbox, each of which is one message or a run of events. A row never crosses a block.
const laterMessageSQL = `
SELECT e.position FROM {schema}.outbox o, LATERAL (
  SELECT o.first_position AS position, o.type, o.headers WHERE o.data IS NOT NULL
  UNION ALL
  SELECT v.position, v.type, v.headers FROM {schema}.events v
   WHERE v.stream_id = o.stream_id AND v.version BETWEEN o.from_version AND o.to_version AND v.position BETWEEN o.first_position AND o.last_position) e
 WHERE o.partition = $3 AND o.first_position >= ($1::bigint >> 12) << 12 AND o.first_position <= $2 AND o.last_position > $1
   AND o.topic = $6 AND o.key = $4 AND e.position > $1 AND e.position <= $2`

const cleanedSQL = `SELECT outbox_cleaned > $1 FROM {schema}.store`

const letterAtSQL = `
SELECT letter FROM {schema}.letters WHERE consumer = $1 AND version = $2 AND topic = $3 AND position = $4 AND state = 'discarded'`
