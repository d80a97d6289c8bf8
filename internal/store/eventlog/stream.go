package eventlog

import (
	"context"
	"iter"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pagesize"
)

// Stream yields all pages of q. Unlike [Reader.Scan], it reads many pages with one statement, so PostgreSQL sends the
// next while the caller works. The caller must therefore not use the Reader's connection, nor keep a page's slice.
func (r Reader) Stream(ctx context.Context, q Query) iter.Seq2[protocol.Page, error] {
	return func(yield func(protocol.Page, error) bool) {
		buffer := make([]eventstore.RecordedEvent, 0, q.Limit)
		for q.After < q.Through {
			part := q
			part.Through = min(q.Through, q.After+statementEvents)
			part.Limit = statementEvents
			last, stopped, err := yieldFull(r.Rows(ctx, Columns, part), buffer, yield)
			if stopped {
				return
			}
			if err == nil {
				err = r.check(ctx, part)
			}
			if !yield(protocol.Page{Events: last, Through: eventstore.PositionAt(part.Through)}, err) || err != nil {
				return
			}
			q.After = part.Through
		}
	}
}

// yieldFull yields a page whenever the rows have filled buffer, and returns the remaining events.
func yieldFull(rows pgx.Rows, buffer []eventstore.RecordedEvent, yield func(protocol.Page, error) bool) (_ []eventstore.RecordedEvent, stopped bool, _ error) {
	defer rows.Close()
	var d Decoder
	for rows.Next() {
		e, err := d.Event(rows)
		if err != nil {
			return nil, false, err
		}
		buffer = append(buffer, e)
		if len(buffer) < cap(buffer) && d.Bytes < pagesize.Bytes {
			continue
		}
		if !yield(protocol.Page{Events: buffer, Through: e.Position}, nil) {
			return nil, true, nil
		}
		buffer = buffer[:0]
		d.Bytes = 0
	}
	return buffer, false, rows.Err()
}
