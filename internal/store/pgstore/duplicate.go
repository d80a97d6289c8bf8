package pgstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
)

// resolveDuplicate checks whether a rejected append is a retry. If all its events are stored under the caller's IDs, it
// returns the original result. If the check itself fails, the error is not a conflict, because a conflict tells the
// caller that nothing was stored.
func (s *Store) resolveDuplicate(ctx context.Context, q pgsql.DB, p *plan, cause error) (eventstore.AppendResult, error) {
	cause = p.resolveCreationRace(ctx, q, cause)
	_, storedID := cause.(*storedIDError)
	if !storedID && !errors.Is(cause, eventstore.ErrConflict) && !errors.Is(cause, eventstore.ErrStreamClosed) || !p.ownIDs {
		return eventstore.AppendResult{}, cause
	}
	for i, w := range p.writes {
		expected, exact := w.Expected.Exact()
		o := &p.states[i]
		switch {
		case o.storedID && o.storedAfter >= 0:
			expected = o.storedAfter
		case !exact && o.events == 0:
			expected = o.actual
		case !exact:
			return eventstore.AppendResult{}, cause
		}
		o.version = expected // A stream that was only checked keeps this version.
		if o.events == 0 {
			continue
		}
		k := 0
		for stored, err := range s.readStream(ctx, q, w.Stream, eventstore.Range{From: expected + 1, Limit: o.events}) {
			switch {
			case err != nil:
				return eventstore.AppendResult{}, fmt.Errorf("postgres: append: check for a duplicate: %w", err)
			case stored.ID != w.Events[k].ID:
				return eventstore.AppendResult{}, cause
			}
			if same, err := sameContent(stored.EventData, w.Events[k]); err != nil {
				return eventstore.AppendResult{}, fmt.Errorf("postgres: append: check for a duplicate: %w", err)
			} else if !same {
				return eventstore.AppendResult{}, fmt.Errorf("%w: stream %q version %d", eventstore.ErrReusedID, w.Stream, stored.Version)
			}
			o.version, o.last, o.partition = stored.Version, stored.Position.Ordinal(), int32(stored.Partition)
			p.recorded = stored.RecordedAt
			k++
		}
		if k < o.events {
			return eventstore.AppendResult{}, cause
		}
	}
	if err := cmp.Or(p.coverMessages(ctx, s), pgsql.AwaitStandbys(ctx, q)); err != nil {
		return eventstore.AppendResult{}, fmt.Errorf("postgres: append: check for a duplicate: %w", err)
	}
	result := p.result(s.epoch)
	result.Repeated = true
	return result, nil
}

// resolveCreationRace replaces errCreationRace with the conflict that caused it. It returns other errors unchanged.
func (p *plan) resolveCreationRace(ctx context.Context, q pgsql.DB, cause error) error {
	if !errors.Is(cause, errCreationRace) {
		return cause
	}
	if err := p.rereadHeads(ctx, q); err != nil {
		return err
	}
	return p.rejection()
}

// coverMessages extends the token of a duplicate append to cover its mapped messages. Their positions are unknown, so
// it uses the highest committed position.
func (p *plan) coverMessages(ctx context.Context, s *Store) error {
	if p.rows.Mapped() == 0 {
		return nil
	}
	highest, err := s.highestCommitted(ctx)
	if err != nil {
		return err
	}
	for i := range p.states {
		if o := &p.states[i]; o.events > 0 {
			o.last = max(o.last, highest)
		}
	}
	return nil
}

// highestCommitted returns a position at or above every commit before the call.
func (s *Store) highestCommitted(ctx context.Context) (int64, error) {
	_, err := s.SafeHead(ctx) // refreshes s.head.highest
	return s.head.highest.Load(), err
}

// rereadHeads reads the streams' versions with a new snapshot, which includes the commit that the append waited for.
func (p *plan) rereadHeads(ctx context.Context, q pgsql.DB) error {
	for i := range p.states {
		o := &p.states[i]
		err := q.QueryRow(ctx, p.sql.streamHead, o.stream.String()).Scan(&o.actual, &o.closed)
		if err != nil && !errors.Is(err, pgx.ErrNoRows) {
			return fmt.Errorf("postgres: append: read head of stream %q: %w", o.stream, session.MarkOutage(err))
		}
	}
	return nil
}

const streamHeadSQL = `SELECT version, closed FROM {schema}.streams WHERE stream_id = $1`

// sameContent compares two events without their metadata, which may differ in a retry, for example by its trace. The
// stored event may have been imported or moved since the first attempt.
func sameContent(a, b eventstore.EventData) (bool, error) {
	if a.Type != b.Type || a.SchemaVersion != b.SchemaVersion || a.ContentType != b.ContentType || (a.Flags^b.Flags)&^eventstore.FlagMoved != 0 {
		return false, nil
	}
	return personal.Equal(a.Data, b.Data)
}

// storedIDError refuses an append because a stream already has one of its event IDs.
type storedIDError struct{ stream eventstore.StreamID }

func (e *storedIDError) Error() string {
	return fmt.Sprintf("%v: stream %q already has an event ID of this append: retry the original append, or use new IDs", e.Unwrap(), e.stream)
}

func (*storedIDError) Unwrap() error { return eventstore.ErrReusedID }

// queueIDSearch queues a search for the caller's event IDs among the last [eventstore.RepeatWindow] events of each
// stream, and reports whether it queued anything. Call it between the stream locks and the append. A match sets a
// transaction-local setting that makes the append write nothing. That needs no extra round trip, and leaves a caller's
// transaction usable.
func (p *plan) queueIDSearch(b *pgx.Batch) (queued bool) {
	if !p.ownIDs {
		return false
	}
	rest := p.rows.EventIDs()
	for i, w := range p.writes {
		o, ids := &p.states[i], rest[:len(w.Events)]
		rest = rest[len(ids):]
		if !mayRepeatIDs(w) {
			continue
		}
		queued = true
		b.Queue(p.sql.searchIDs, w.Stream.String(), ids, eventstore.RepeatWindow).Query(func(rows pgx.Rows) error {
			var version int64
			var id pgtype.UUID
			_, err := pgx.ForEachRow(rows, []any{&version, &id, nil}, func() error {
				o.storedID, o.storedAfter = true, eventstore.Version(version-1-int64(slices.Index(ids, id)))
				return nil
			})
			return err
		})
	}
	return queued
}

// mayRepeatIDs reports whether the stream could already have one of the write's event IDs.
func mayRepeatIDs(w eventstore.Write) bool {
	expected, exact := w.Expected.Exact()
	return len(w.Events) > 0 && !w.NewIDs && (!exact || expected > 0)
}

const (
	// The bound is a subquery, so that every plan has it as an index condition.
	searchIDsSQL = `
SELECT e.version, e.id, set_config('daybook.stored_ids', '1', true)
  FROM {schema}.events e
 WHERE e.stream_id = $1 AND e.version > (SELECT s.version - $3::bigint FROM {schema}.streams s WHERE s.stream_id = $1)
   AND e.id = ANY ($2::uuid[])
 ORDER BY e.version LIMIT 1`

	endIDSearchSQL = `SELECT set_config('daybook.stored_ids', '', true)`
)
