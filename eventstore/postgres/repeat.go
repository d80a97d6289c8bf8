package postgres

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// explain checks whether a refused append is a retry. If all its events are stored under the caller's IDs, it returns the
// first result. If the check fails, the error is no conflict: the caller would take that as proof that nothing is stored.
func (s *Store) explain(ctx context.Context, q pgsql.DB, p *plan, cause error) (eventstore.AppendResult, error) {
	cause = p.explained(ctx, q, cause)
	_, storedID := cause.(*storedIDError)
	if !storedID && !errors.Is(cause, eventstore.ErrConflict) && !errors.Is(cause, eventstore.ErrStreamClosed) || !p.ownIDs {
		return eventstore.AppendResult{}, cause
	}
	for i, w := range p.writes {
		expected, exact := w.Expected.Exact()
		o := &p.outcomes[i]
		switch {
		case o.storedID && o.storedAfter >= 0:
			expected = o.storedAfter
		case !exact && o.events == 0:
			expected = o.actual
		case !exact:
			return eventstore.AppendResult{}, cause
		}
		o.version = expected // of a stream that was only checked: as it was then
		if o.events == 0 {
			continue
		}
		k := 0
		for stored, err := range s.readStream(ctx, q, w.Stream, eventstore.Range{From: expected + 1, Limit: o.events}) {
			switch {
			case err != nil:
				return eventstore.AppendResult{}, fmt.Errorf("postgres: append: look behind a conflict: %w", err)
			case stored.ID != w.Events[k].ID:
				return eventstore.AppendResult{}, cause
			}
			if same, err := sameContent(stored.EventData, w.Events[k]); err != nil {
				return eventstore.AppendResult{}, fmt.Errorf("postgres: append: look behind a conflict: %w", err)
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
	if err := p.coverMessages(ctx, s); err != nil {
		return eventstore.AppendResult{}, fmt.Errorf("postgres: append: look behind a conflict: %w", err)
	}
	result := p.result(s.epoch)
	result.Repeated = true
	return result, nil
}

// explained returns the conflict behind errUnexplained; any other error is its own.
func (p *plan) explained(ctx context.Context, q pgsql.DB, cause error) error {
	if !errors.Is(cause, errUnexplained) {
		return cause
	}
	if err := p.lookAgain(ctx, q); err != nil {
		return err
	}
	return p.verdict()
}

// coverMessages lets the token of a repeated append ask for the messages that its routes made, whose positions are not
// known any more: for everything that is stored by now.
func (p *plan) coverMessages(ctx context.Context, s *Store) error {
	if p.rows.Mapped() == 0 {
		return nil
	}
	highest, err := s.highest(ctx)
	if err != nil {
		return err
	}
	for i := range p.outcomes {
		if o := &p.outcomes[i]; o.events > 0 {
			o.last = max(o.last, highest)
		}
	}
	return nil
}

// highest is the highest position that was committed before the call, or a higher one.
func (s *Store) highest(ctx context.Context) (int64, error) {
	_, err := s.SafeHead(ctx) // raises what is known
	return s.head.highest.Load(), err
}

// lookAgain reads the heads in a statement of its own, which sees what the refused one waited for.
func (p *plan) lookAgain(ctx context.Context, q pgsql.DB) error {
	for i := range p.outcomes {
		o := &p.outcomes[i]
		err := q.QueryRow(ctx, p.sql.streamHead, o.stream.String()).Scan(&o.actual, &o.closed)
		if err != nil && !errors.Is(err, pgx.ErrNoRows) {
			return fmt.Errorf("postgres: append: read head of stream %q: %w", o.stream, markOutage(err))
		}
	}
	return nil
}

const streamHeadSQL = `SELECT version, closed FROM {schema}.streams WHERE stream_id = $1`

// sameContent compares what the caller decides. Metadata of the context (a trace, for example) may differ in a repeat.
func sameContent(a, b eventstore.EventData) (bool, error) {
	if a.Type != b.Type || a.SchemaVersion != b.SchemaVersion || a.ContentType != b.ContentType || a.Flags != b.Flags {
		return false, nil
	}
	return personal.Equal(a.Data, b.Data)
}
