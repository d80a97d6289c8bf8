package deadletter

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/bulk"
)

// Page is one page of the result of [Letters.List].
type Page struct {
	Letters []Letter `json:"letters"`
	// Next is the Filter.After for the next page, or empty after the last page. Each page scans a limited number of
	// rows, so a page can be short or empty although more follow.
	Next string `json:"next,omitempty"`
}

// List returns a page of the dead letters that f selects, without their payloads.
//
// Open dead letters are ordered by consumer, version, topic, partition key and position. A single group of one consumer
// version is ordered by the time of the last failure instead. Closed dead letters are ordered by closing time, oldest
// first. Only a dead letter that changes between two calls can be missed or returned twice.
func (l *Letters) List(ctx context.Context, f Filter) (Page, error) {
	if err := f.validate(); err != nil {
		return Page{}, err
	}
	after, err := f.decodeCursor()
	if err != nil {
		return Page{}, err
	}
	return read(ctx, l, "list", func(tx pgx.Tx) (page Page, err error) {
		// The indexes on groups and partition keys begin with consumer and version, so fill those in if they are
		// unique.
		if f.Version == 0 && f.onlyOpen() && (f.Fingerprint != "" || f.Sequence != "") {
			owners, err := l.findOwners(ctx, tx, f)
			if err != nil {
				return page, err
			}
			if len(owners) == 1 {
				f.Consumer, f.Version = owners[0].Consumer, owners[0].Version
			}
		}
		if after != nil && after.Order != f.order() { // the group spanned several consumers when the first page was read
			f.Version = 0
		}
		sql, args := f.listSQL(after)
		rows, _ := tx.Query(ctx, l.sql(sql), args...)
		page.Letters, page.Next, err = bulk.ReadPage(rows, f.limit(), (*Letter).scanTargets, f.cursorAt)
		return page, err
	})
}

func (f Filter) limit() int { return cmp.Or(f.Limit, bulk.DefaultLimit) }

// listSQL selects the page after the cursor, or the first page if the cursor is nil.
func (f Filter) listSQL(after *cursor) (string, []any) {
	q, c := f.query(), cmp.Or(after, &cursor{})
	if f.order() == byKey {
		q.Order = "l.consumer, l.version, l.topic, l.sequence, l.position"
		q.Seek(after != nil, "("+q.Order+") > (%s, %s::int, %s, %s, %s::bigint)", c.Consumer, c.Version, c.Topic, c.Sequence, c.Position)
	} else {
		column := map[string]string{byFailure: "l.last_failed_at", byClosing: "l.closed_at"}[f.order()]
		q.Order = column + ", l.letter"
		q.Seek(after != nil, column+" >= %[1]s::timestamptz AND ("+q.Order+") > (%[1]s::timestamptz, %[2]s::uuid)", c.At, c.Letter)
	}
	sql := q.PageSQL(letterColumns, "{schema}.letters l", f.limit())
	return sql, q.Args
}

func (f Filter) cursorAt(l Letter) cursor {
	switch order := f.order(); order {
	case byKey:
		return cursor{Order: order, Consumer: l.Consumer, Version: l.Version, Topic: l.Topic, Sequence: l.Sequence, Position: l.Position.Ordinal()}
	case byFailure:
		return cursor{Order: order, Consumer: l.Consumer, Version: l.Version, At: l.LastFailedAt, Letter: l.ID}
	default:
		return cursor{Order: order, At: l.ClosedAt, Letter: l.ID}
	}
}
