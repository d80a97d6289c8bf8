package timers

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

// CodeLost is the SQLSTATE with which [Finish] rejects a stale claim.
const CodeLost = "DB007"

// IsLost reports whether err means that a timer was taken over, replaced or cancelled. The whole transaction has then
// failed and must be rolled back. [LockOwned] finds the timers that the caller still owns.
func IsLost(err error) bool { return pgsql.Is(err, CodeLost) }

// Finish queues a statement that deletes timers. Send it in the transaction that holds their effects. It fails if the
// caller has lost any of them; see [IsLost]. An expired lease does no harm until the timer is taken over.
func Finish(b *pgx.Batch, schema string, timers []Timer) *pgx.QueuedQuery {
	k := keyColumnsOf(timers)
	return b.Queue(pgsql.Expand(finishSQL, schema), k.queues, k.names, k.ids, k.tokens)
}

// Failure is a timer whose handler has failed.
type Failure struct {
	Timer
	After time.Duration // the delay before the next attempt
	Err   error         // its text is stored
}

// Retry queues a statement that releases timers, counts a failed attempt and delays the next one. A late handler can no
// longer finish them. It skips timers that are lost or locked; the command tag counts the others.
func Retry(b *pgx.Batch, schema string, now *time.Time, failures []Failure) *pgx.QueuedQuery {
	list := make([]Timer, len(failures))
	after, texts := make([]time.Duration, len(failures)), make([]string, len(failures))
	for i, f := range failures {
		list[i] = f.Timer
		after[i] = f.After.Truncate(time.Microsecond)
		texts[i] = retry.StorableText(f.Err.Error())
	}
	k := keyColumnsOf(list)
	return b.Queue(pgsql.Expand(retrySQL, schema), k.queues, k.names, k.ids, k.tokens, truncateMicros(now), after, texts)
}

// Release queues a statement that undoes the claim of timers, so that any runner can claim them with a new token. It
// skips timers that are lost or locked.
func Release(b *pgx.Batch, schema string, timers []Timer) *pgx.QueuedQuery {
	k := keyColumnsOf(timers)
	visible := make([]time.Time, len(timers))
	for i, t := range timers {
		visible[i] = t.Visible
	}
	return b.Queue(pgsql.Expand(releaseSQL, schema), k.queues, k.names, k.ids, k.tokens, visible)
}

const (
	finishSQL = `SELECT {schema}.finish_timers($1, $2, $3, $4)`

	retrySQL = `
WITH mine AS MATERIALIZED (
  SELECT t.queue, t.name, k.after, k.error
    FROM unnest($1::text[], $2::text[], $3::bigint[], $4::bigint[], $6::interval[], $7::text[]) AS k(queue, name, id, token, after, error)
    JOIN {schema}.timers t ON t.queue = k.queue AND t.name = k.name AND t.id = k.id AND t.token = k.token
     FOR UPDATE OF t SKIP LOCKED)
UPDATE {schema}.timers t SET visible_at = coalesce($5::timestamptz, clock_timestamp()) + mine.after, token = t.token + 1, owner = '',
       attempts = t.attempts + 1, error = mine.error
  FROM mine WHERE t.queue = mine.queue AND t.name = mine.name`

	releaseSQL = `
WITH mine AS MATERIALIZED (
  SELECT t.queue, t.name, k.visible
    FROM unnest($1::text[], $2::text[], $3::bigint[], $4::bigint[], $5::timestamptz[]) AS k(queue, name, id, token, visible)
    JOIN {schema}.timers t ON t.queue = k.queue AND t.name = k.name AND t.id = k.id AND t.token = k.token
     FOR UPDATE OF t SKIP LOCKED)
UPDATE {schema}.timers t SET visible_at = mine.visible, token = t.token + 1, owner = ''
  FROM mine WHERE t.queue = mine.queue AND t.name = mine.name`
)
