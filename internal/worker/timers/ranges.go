package timers

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

const (
	// Never is the delay of a timer that has used up its attempts. [Revive] makes it due again.
	Never = 250 * 365 * 24 * time.Hour
	// PausedOffset is added to the due time of a paused timer. The sum is stored, and distinguishes a paused timer from
	// an exhausted one.
	PausedOffset = 260 * 365 * 24 * time.Hour
)

// Range selects the timer names from First up to, but not including, End.
type Range struct{ First, End string }

// Named selects one name.
func Named(name string) Range { return Range{name, name + "\x01"} }

// Prefix selects the names that begin with prefix.
func Prefix(prefix string) Range { return Range{prefix, prefixEnd(prefix)} }

// prefixEnd returns the smallest name above all names that begin with prefix. Names compare by bytes, which in UTF-8 is
// the order of code points.
func prefixEnd(prefix string) string {
	for prefix != "" {
		r, size := utf8.DecodeLastRuneInString(prefix)
		prefix = prefix[:len(prefix)-size]
		if r == utf8.MaxRune {
			continue
		}
		if r++; r >= 0xD800 && r <= 0xDFFF { // surrogates are invalid in UTF-8
			r = 0xE000
		}
		return prefix + string(r)
	}
	return strings.Repeat(string(utf8.MaxRune), 8) // no name may begin with U+10FFFF
}

// CancelRanges queues the removal of timers, like [Cancel]. It sorts ranges, so that rows are locked in name order.
func CancelRanges(b *pgx.Batch, schema, queue string, ranges []Range) *pgx.QueuedQuery {
	slices.SortFunc(ranges, func(x, y Range) int { return cmp.Compare(x.First, y.First) })
	first, end := make([]string, len(ranges)), make([]string, len(ranges))
	for i, r := range ranges {
		first[i], end[i] = r.First, r.End
	}
	b.Queue(pgsql.Expand(lockRangesSQL, schema), queue, first, end)
	return b.Queue(pgsql.Expand(cancelRangesSQL, schema), queue, first, end)
}

// Pause queues a statement that hides timers until [Resume] and fences their claims. Exhausted timers stay exhausted.
func Pause(b *pgx.Batch, schema, queue string, r Range, now *time.Time) {
	b.Queue(pgsql.Expand(pauseSQL, schema), queue, r.First, r.End, now, PausedOffset)
}

// Resume queues a statement that makes paused timers visible again. If pausedAt is set, it delays them by the time since.
func Resume(b *pgx.Batch, schema, queue string, r Range, now, pausedAt *time.Time) {
	b.Queue(pgsql.Expand(resumeSQL, schema), queue, r.First, r.End, now, PausedOffset, pausedAt)
}

// Revive makes exhausted timers due again with no attempts, and returns their number.
func Revive(ctx context.Context, tx pgx.Tx, schema, queue string, r Range, now *time.Time) (int, error) {
	tag, err := tx.Exec(ctx, pgsql.Expand(reviveSQL, schema), queue, r.First, r.End, now)
	return int(tag.RowsAffected()), err
}

const (
	// lockRangesSQL waits for claims in progress, so that the rows keep their ctid.
	lockRangesSQL = `
SELECT FROM unnest($2::text[], $3::text[]) AS u(first, behind)
 CROSS JOIN LATERAL (SELECT FROM {schema}.timers x WHERE x.queue = $1 AND x.name >= u.first AND x.name < u.behind ORDER BY x.name FOR UPDATE OF x) t`

	// cancelRangesSQL deletes by ctid, because an array of names would not bound the index scan in every plan.
	cancelRangesSQL = `
DELETE FROM {schema}.timers WHERE ctid = ANY (ARRAY(
  SELECT t.at FROM unnest($2::text[], $3::text[]) AS u(first, behind)
   CROSS JOIN LATERAL (SELECT x.ctid AS at FROM {schema}.timers x WHERE x.queue = $1 AND x.name >= u.first AND x.name < u.behind ORDER BY x.name OFFSET 0) t))`

	exhaustedSQL = `(owner = '' AND visible_at > coalesce($4::timestamptz, clock_timestamp()) + interval '100 years')`

	pauseSQL = `
UPDATE {schema}.timers SET visible_at = due_at + $5::interval, token = token + 1, owner = ''
 WHERE queue = $1 AND name >= $2 AND name < $3 AND NOT ` + exhaustedSQL

	resumeSQL = `
UPDATE {schema}.timers SET due_at = due_at + p.shift, visible_at = due_at + p.shift, token = token + 1, owner = ''
  FROM (SELECT coalesce(coalesce($4::timestamptz, clock_timestamp()) - $6::timestamptz, '0') AS shift) p
 WHERE queue = $1 AND name >= $2 AND name < $3 AND visible_at = due_at + $5::interval`

	reviveSQL = `
UPDATE {schema}.timers SET visible_at = due_at, token = token + 1, attempts = 0
 WHERE queue = $1 AND name >= $2 AND name < $3 AND ` + exhaustedSQL
)
