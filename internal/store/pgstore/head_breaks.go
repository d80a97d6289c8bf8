package pgstore

import (
	"slices"
	"strconv"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
)

// breaks remembers the recent safe heads that lie between appends. The safe head can also lie inside a committed append,
// whose positions interleave with those of an open one. The zero value knows the start of the log.
type breaks struct {
	mu      sync.Mutex
	recent  [16]int64
	next    int
	checked int64 // the last safe head that was examined, with either result
}

func (b *breaks) has(position int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Contains(b.recent[:], position)
}

func (b *breaks) record(position int64, between bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.checked = position
	if between {
		b.recent[b.next] = position
		b.next = (b.next + 1) % len(b.recent)
	}
}

// since returns the position after which the appends that cross a later safe head begin, and the last head examined.
func (b *breaks) since(safe int64) (after, checked int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	after = max(safe-eventlog.MaxExtent, 0)
	for _, position := range b.recent {
		if position <= safe {
			after = max(after, position)
		}
	}
	return after, b.checked
}

// BetweenAppends reports, without a query, whether the store knows that no append has events both up to p and after it.
// Runners call it.
func (l *Log) BetweenAppends(p eventstore.Position) bool { return l.store.breaks.has(p.Ordinal()) }

// afterLastPageSQL is the second check of [pipeline.addRead]. It also says whether the safe head lies between
// transactions, unless that head is not above $3, or is $4. Its snapshot is newer than the head, so it has all their
// events.
var afterLastPageSQL = eventlog.RequireHistorySQL + ` IS NULL, h.safe, CASE WHEN h.safe > $3::bigint AND h.safe <> $4::bigint THEN NOT EXISTS (
  SELECT FROM (SELECT position, xmin FROM {schema}.events
                WHERE position > greatest($3::bigint, h.safe - ` + strconv.Itoa(eventlog.MaxExtent) + `) /*bound position*/
                ORDER BY position LIMIT ` + strconv.Itoa(2*eventlog.MaxExtent) + `) e
   GROUP BY e.xmin HAVING min(e.position) <= h.safe AND max(e.position) > h.safe) AND NOT ` + eventlog.InCommitSQL("h.safe") + ` END
  FROM (SELECT coalesce(nullif(current_setting('daybook.safe', true), ''), '0')::bigint AS safe) h`

// queueAfterLastPage adds the statement that follows a page which may end at the safe head.
func (s *Store) queueAfterLastPage(p *pipeline, after, upTo int64) {
	since, checked := s.breaks.since(min(s.head.safe.Load(), upTo))
	if checked == upTo {
		p.add(s.sql.requireHistory, nil, after, upTo)
		return
	}
	p.add(s.bound(p, s.sql.afterLastPage, since+1), func(rows pgx.Rows) error {
		var (
			safe    int64
			between *bool
		)
		if !rows.Next() {
			return rows.Err()
		}
		if err := rows.Scan(nil, &safe, &between); err != nil {
			return err
		}
		if between != nil {
			s.breaks.record(safe, *between)
		}
		return nil
	}, after, upTo, since, checked)
}
