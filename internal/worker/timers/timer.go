package timers

import (
	"cmp"
	"context"
	"hash/fnv"
	"math/bits"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Timer is a claimed timer.
type Timer struct {
	Queue, Name string
	Tenant      string // empty in a store without tenants
	// ID identifies the row. A timer that reuses the name of a deleted one has a new ID.
	ID int64
	// Due is the time that was set. Visible is when the timer became claimable: Due, the end of a retry delay, or the
	// expiry of a lease.
	Due, Visible time.Time
	// Token is the claim's fencing token, which [Finish] checks.
	Token int64
	// ClaimedAt is the database's time of the claim, or ClaimRequest.Now.
	ClaimedAt   time.Time
	LeasedUntil time.Time
	Attempts    int    // failed attempts, as counted by [Retry]
	Description string // for operators
	Payload     []byte
	TakenOver   bool // another owner's lease has expired
}

// Setting describes a timer for [Set].
type Setting struct {
	// Queue and Name identify the timer. They must be valid UTF-8 without NUL, and at most 2,000 bytes together.
	Queue, Name string
	// Tenant owns the timer; see [Park]. A store without tenants ignores it.
	Tenant string
	// After is the delay from From, and may be negative. Both are truncated to microseconds.
	After time.Duration
	// From is a time on the database's clock. Zero means the time of the statement.
	From time.Time
	// Spread adds a delay of up to this duration, so that timers set for the same moment fire evenly over it. The delay
	// is a hash of queue and name, so a timer always gets the same one.
	Spread time.Duration
	// Description tells operators what the timer does.
	Description string
	Payload     []byte
}

// DB is a pool, a connection or a transaction.
type DB = pgsql.DB

// Set queues a statement that creates timers. It replaces a timer of the same queue and name, resets its attempts and
// fences its current claim. If settings repeats a name, the last one wins. If a timer is due soon, call [Runner.Wake]
// after the commit.
func Set(b *pgx.Batch, schema string, now *time.Time, settings []Setting) *pgx.QueuedQuery {
	last := make(map[[2]string]int, len(settings))
	for i, s := range settings {
		last[[2]string{s.Queue, s.Name}] = i
	}
	n := len(last)
	queues, names, tenants := make([]string, 0, n), make([]string, 0, n), make([]string, 0, n)
	after, from := make([]time.Duration, 0, n), make([]*time.Time, 0, n)
	does, payloads := make([]string, 0, n), make([][]byte, 0, n)
	for i, s := range settings {
		if last[[2]string{s.Queue, s.Name}] != i {
			continue
		}
		queues, names, tenants = append(queues, s.Queue), append(names, s.Name), append(tenants, s.Tenant)
		after = append(after, (s.After.Truncate(time.Microsecond) + s.spreadOffset()).Truncate(time.Microsecond))
		if s.From.IsZero() {
			from = append(from, nil)
		} else {
			from = append(from, truncateMicros(&s.From))
		}
		does = append(does, s.Description)
		payloads = append(payloads, s.Payload)
	}
	return b.Queue(pgsql.Expand(setSQL, schema), truncateMicros(now), queues, names, after, from, does, payloads, tenants)
}

// spreadOffset returns the timer's delay within Spread.
func (s Setting) spreadOffset() time.Duration {
	if s.Spread <= 0 {
		return 0
	}
	h := fnv.New64a()
	h.Write([]byte(s.Queue))
	h.Write([]byte{0})
	h.Write([]byte(s.Name))
	x := h.Sum64() // mix it, because the high bits of FNV hardly depend on the last bytes
	x ^= x >> 32
	x *= 0xd6e8feb86659fd93
	x ^= x >> 32
	high, _ := bits.Mul64(x, uint64(s.Spread))
	return time.Duration(high)
}

// Cancel queues a statement that deletes timers by name, which fences their claims. It ignores unknown names; the
// command tag counts the deleted timers. It waits for a transaction that is finishing one of them.
func Cancel(b *pgx.Batch, schema, queue string, names []string) *pgx.QueuedQuery {
	return b.Queue(pgsql.Expand(cancelSQL, schema), queue, names)
}

// truncateMicros truncates t to PostgreSQL's precision. Rounding could move it to the next day.
func truncateMicros(t *time.Time) *time.Time {
	if t == nil {
		return nil
	}
	return new(t.Truncate(time.Microsecond))
}

const (
	setSQL = `
WITH n AS MATERIALIZED (SELECT coalesce($1::timestamptz, clock_timestamp()) AS now),
s AS MATERIALIZED (
  SELECT s.queue, s.name, coalesce(s.since, n.now) + s.after AS due, s.does, coalesce(s.payload, '') AS payload,
         CASE WHEN s.tenant <> '' AND ` + tenantsql.HasTenantsSQL + ` THEN s.tenant ELSE '' END AS tenant
    FROM n, unnest($2::text[], $3::text[], $4::interval[], $5::timestamptz[], $6::text[], $7::bytea[], $8::text[]) AS s(queue, name, after, since, does, payload, tenant)
   ORDER BY s.queue COLLATE "C", s.name COLLATE "C")
INSERT INTO {schema}.timers AS t (queue, name, due_at, visible_at, does, payload, tenant)
SELECT queue, name, due, due, does, payload, tenant FROM s
ON CONFLICT (queue, name) DO UPDATE SET due_at = excluded.due_at, visible_at = excluded.visible_at, token = t.token + 1, owner = '',
       attempts = 0, error = '', does = excluded.does, payload = excluded.payload, set_at = excluded.set_at`

	cancelSQL = `DELETE FROM {schema}.timers WHERE queue = $1 AND name = ANY($2::text[])`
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

// Prefix selects the names that begin with prefix, which ends in a printable ASCII character. Names compare by bytes.
func Prefix(prefix string) Range {
	last := len(prefix) - 1
	return Range{prefix, prefix[:last] + string(rune(prefix[last]+1))}
}

// CancelRanges queues the removal of timers, like [Cancel]. It sorts ranges, so that rows are locked in name order.
func CancelRanges(b *pgx.Batch, schema, queue string, ranges []Range) *pgx.QueuedQuery {
	if len(ranges) == 1 {
		return b.Queue(pgsql.Expand(cancelRangeSQL, schema), queue, ranges[0].First, ranges[0].End)
	}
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
	// cancelRangeSQL needs no earlier lock, because its parameters bound the index scan.
	cancelRangeSQL = `DELETE FROM {schema}.timers WHERE queue = $1 AND name >= $2 AND name < $3`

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

	// A timer that is set to a far time, as for "never", is not exhausted.
	reviveSQL = `
UPDATE {schema}.timers SET visible_at = due_at, token = token + 1, attempts = 0
 WHERE queue = $1 AND name >= $2 AND name < $3 AND visible_at <> due_at AND ` + exhaustedSQL
)
