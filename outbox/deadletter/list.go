package deadletter

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ops/bulk"
)

// Page is a part of a list.
type Page struct {
	Letters []Letter `json:"letters"`
	// Next is where the list goes on, for Filter.After; empty at its end. A page may have few letters or none although more
	// follow: what is asked for was not among those that one page looks at.
	Next string `json:"next,omitempty"`
}

// List returns a page of the letters that f selects, without their payloads. Open letters come by consumer, version,
// topic and sequence, within a sequence by position; those of one group of a named consumer and version by the time of
// their last failure; closed ones by the time when they were closed, the oldest first. What is changed between two pages
// may be missed or seen twice, nothing else is.
func (l *Letters) List(ctx context.Context, f Filter) (Page, error) {
	if err := f.validate(); err != nil {
		return Page{}, err
	}
	after, err := f.after()
	if err != nil {
		return Page{}, err
	}
	return read(ctx, l, "list", func(tx pgx.Tx) (page Page, err error) {
		// The indexes of groups and sequences begin with consumer and version: name those if they are unique.
		if f.Version == 0 && f.open() && (f.Fingerprint != "" || f.Sequence != "") {
			owners, err := l.owners(ctx, tx, f)
			if err != nil {
				return page, err
			}
			if len(owners) == 1 {
				f.Consumer, f.Version = owners[0].Consumer, owners[0].Version
			}
		}
		if after != nil && after.Order != f.order() { // the group had letters of several consumers, and has no longer
			f.Version = 0
		}
		sql, args := f.listSQL(after)
		rows, _ := tx.Query(ctx, l.sql(sql), args...)
		page.Letters, page.Next, err = bulk.ReadPage(rows, f.limit(), (*Letter).targets, f.cursorAt)
		return page, err
	})
}

func (f Filter) limit() int { return cmp.Or(f.Limit, bulk.DefaultLimit) }

// listSQL selects the page after a cursor, or the first page if that is nil.
func (f Filter) listSQL(after *cursor) (string, []any) {
	q, c := f.query(), cmp.Or(after, &cursor{})
	if f.order() == bySequence {
		q.Order = "l.consumer, l.version, l.topic, l.sequence, l.position"
		q.Seek(after != nil, "("+q.Order+") > (%s, %s::int, %s, %s, %s::bigint)", c.Consumer, c.Version, c.Topic, c.Sequence, c.Position)
	} else {
		column := map[string]string{byFailure: "l.last_failed_at", byClosing: "l.closed_at"}[f.order()]
		q.Order = column + ", l.letter"
		q.Seek(after != nil, column+" >= %[1]s::timestamptz AND ("+q.Order+") > (%[1]s::timestamptz, %[2]s::uuid)", c.At, c.Letter)
	}
	sql := q.PageSQL(columns, "{schema}.letters l", f.limit())
	return sql, q.Args
}

func (f Filter) cursorAt(l Letter) cursor {
	switch order := f.order(); order {
	case bySequence:
		return cursor{Order: order, Consumer: l.Consumer, Version: l.Version, Topic: l.Topic, Sequence: l.Sequence, Position: l.Position.Ordinal()}
	case byFailure:
		return cursor{Order: order, Consumer: l.Consumer, Version: l.Version, At: l.LastFailedAt, Letter: l.ID}
	default:
		return cursor{Order: order, At: l.ClosedAt, Letter: l.ID}
	}
}
