package timers

import (
	"hash/fnv"
	"math/bits"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// Timer is a claimed timer.
type Timer struct {
	Queue, Name string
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
	Does        string // for operators
	Payload     []byte
}

// Setting describes a timer for [Set].
type Setting struct {
	// Queue and Name identify the timer. They must be valid UTF-8 without NUL, and at most 2,000 bytes together. Name
	// must not begin with U+10FFFF.
	Queue, Name string
	// After is the delay from From, and may be negative. Both are truncated to microseconds.
	After time.Duration
	// From is a time on the database's clock. Zero means the time of the statement.
	From time.Time
	// Spread adds a delay of up to this duration, so that timers set for the same moment fire evenly over it. The delay
	// is a hash of queue and name, so a timer always gets the same one.
	Spread time.Duration
	// Description tells operators what the timer does.
	Does    string
	Payload []byte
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
	queues, names := make([]string, 0, n), make([]string, 0, n)
	after, from := make([]time.Duration, 0, n), make([]*time.Time, 0, n)
	does, payloads := make([]string, 0, n), make([][]byte, 0, n)
	for i, s := range settings {
		if last[[2]string{s.Queue, s.Name}] != i {
			continue
		}
		queues, names = append(queues, s.Queue), append(names, s.Name)
		after = append(after, (s.After.Truncate(time.Microsecond) + s.spreadOffset()).Truncate(time.Microsecond))
		if s.From.IsZero() {
			from = append(from, nil)
		} else {
			from = append(from, truncateMicros(&s.From))
		}
		does = append(does, s.Does)
		payloads = append(payloads, s.Payload)
	}
	return b.Queue(pgsql.Expand(setSQL, schema), truncateMicros(now), queues, names, after, from, does, payloads)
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
  SELECT s.queue, s.name, coalesce(s.since, n.now) + s.after AS due, s.does, coalesce(s.payload, '') AS payload
    FROM n, unnest($2::text[], $3::text[], $4::interval[], $5::timestamptz[], $6::text[], $7::bytea[]) AS s(queue, name, after, since, does, payload)
   ORDER BY s.queue COLLATE "C", s.name COLLATE "C")
INSERT INTO {schema}.timers AS t (queue, name, due_at, visible_at, does, payload)
SELECT queue, name, due, due, does, payload FROM s
ON CONFLICT (queue, name) DO UPDATE SET due_at = excluded.due_at, visible_at = excluded.visible_at, token = t.token + 1, owner = '',
       attempts = 0, error = '', does = excluded.does, payload = excluded.payload, set_at = excluded.set_at`

	cancelSQL = `DELETE FROM {schema}.timers WHERE queue = $1 AND name = ANY($2::text[])`
)
