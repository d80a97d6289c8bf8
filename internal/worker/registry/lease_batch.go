package registry

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// LeaseRequest is one row of a [LeaseOp]. From and To are the checkpoints of [Advance].
type LeaseRequest struct {
	Lease
	From, To int64
}

// LeaseResult is the answer to a [LeaseRequest].
type LeaseResult string

// The results of a [LeaseOp].
const (
	NoRow  LeaseResult = "" // the segment is missing, fenced or was skipped because it is locked
	OK     LeaseResult = "ok"
	Paused LeaseResult = "paused"
	Owned  LeaseResult = "owned"
)

// LeaseOp is one statement for any number of leases of one store.
type LeaseOp string

// Poll answers OK if the lease can be taken, else Paused or Owned.
var Poll = LeaseOp(`
SELECT r.n, CASE WHEN ` + consumerPaused + ` THEN 'paused'
                 WHEN ` + leaseEnded + ` OR s.owner = r.owner OR ` + AbandonedSQL("r.consumer", "r.version", "s.owner", "r.owner") + ` THEN 'ok' ELSE 'owned' END
  FROM ` + requestedSegments)

const (
	// PollParked answers OK if no operator has changed the segment's dead letters and no redrive is running.
	PollParked LeaseOp = `
SELECT r.n, 'ok' FROM ` + requestedSegments + `
 WHERE s.parked_rev = r.parked_rev
   AND NOT EXISTS (SELECT FROM {schema}.redrives d WHERE d.consumer = r.consumer AND d.version = r.version AND d.state = 'running')`

	// Renew extends the lease and answers OK or Paused.
	Renew LeaseOp = updateLeased + `expires_at = clock_timestamp() + make_interval(secs => r.seconds)` + whereLeased + ` AND s.owner <> ''
RETURNING r.n, CASE WHEN ` + consumerPaused + ` THEN 'paused' ELSE 'ok' END`

	// Release ends the lease. It records the time, so that operators can see how long a segment has had no worker.
	Release LeaseOp = updateLeased + `owner = '', expires_at = clock_timestamp()` + whereLeased + ` RETURNING r.n, 'ok'`

	// Advance moves the checkpoint past events that the consumer does not select, with the checks of commit_batch. Like
	// commit_batch, it reads the index backward to pass over old row versions. It also skips a segment that was updated
	// after the statement began.
	Advance LeaseOp = `
WITH r AS MATERIALIZED (
  SELECT r.*, s.live FROM ` + requestRows + ` CROSS JOIN LATERAL (
    SELECT s.ctid AS live FROM {schema}.segments s
     WHERE s.consumer = r.consumer AND s.version = r.version AND s.segment BETWEEN r.segment AND r.segment AND s.epoch = r.epoch
     ORDER BY s.segment DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED) s)
UPDATE {schema}.segments s SET floor = r.new_floor, committed_at = clock_timestamp() FROM r
 WHERE s.ctid = r.live AND s.parked_rev = r.parked_rev AND s.floor = r.old_floor AND r.new_floor >= r.old_floor
RETURNING r.n, 'ok'`

	requestRows = `
unnest($1::text[], $2::int[], $3::int[], $4::text[], $5::float8[], $6::bigint[], $7::bigint[], $8::bigint[], $9::bigint[])
  WITH ORDINALITY AS r(consumer, version, segment, owner, seconds, epoch, parked_rev, old_floor, new_floor, n)`
	requestedSegments = requestRows + `
  JOIN {schema}.segments s ON ` + sameSegment
	updateLeased = `
WITH r AS MATERIALIZED (SELECT r.* FROM ` + requestedSegments + ` AND s.epoch = r.epoch FOR NO KEY UPDATE OF s SKIP LOCKED)
UPDATE {schema}.segments s SET `
	whereLeased    = ` FROM r WHERE ` + sameSegment
	sameSegment    = `s.consumer = r.consumer AND s.version = r.version AND s.segment = r.segment`
	consumerPaused = `(SELECT c.state = 'paused' FROM {schema}.consumers c WHERE c.consumer = r.consumer AND c.version = r.version)`
)

// Waiting returns a variant of op that waits for locked rows. Use it for a single request.
func (op LeaseOp) Waiting() LeaseOp {
	return LeaseOp(strings.Replace(string(op), " SKIP LOCKED", "", 1))
}

// Run answers requests in their order, in one round trip. db must not be a transaction.
func (op LeaseOp) Run(ctx context.Context, db pgsql.DB, requests ...LeaseRequest) ([]LeaseResult, error) {
	return op.RunWith(ctx, db, nil, requests...)
}

// Extra is a subquery that a statement evaluates once, if it returns any row. SQL refers to Arg as $10.
type Extra struct {
	SQL         string
	Arg, Result any
}

// RunWith is like [LeaseOp.Run], but also evaluates extra, unless it is nil. op must then be [Renew].
func (op LeaseOp) RunWith(ctx context.Context, db pgsql.DB, extra *Extra, requests ...LeaseRequest) ([]LeaseResult, error) {
	var (
		names, owners               []string
		versions, segments          []int
		seconds                     []float64
		epochs, revisions, from, to []int64
	)
	for _, r := range requests {
		names, versions, segments = append(names, r.Name), append(versions, r.Version), append(segments, r.Segment)
		owners, seconds = append(owners, r.Owner), append(seconds, r.Duration.Seconds())
		epochs, revisions = append(epochs, r.Epoch), append(revisions, r.ParkedRev)
		from, to = append(from, r.From), append(to, r.To)
	}
	b, writes := &pgx.Batch{}, op != Poll && op != PollParked
	if writes { // the role's default isolation may be any
		b.Queue("begin isolation level read committed read write")
	}
	if op == Advance {
		// An advance need not be durable: after a crash the same events are skipped again. The statement runs often, so
		// it keeps one plan, which must use the index even if the table was small when it was analysed.
		b.Queue(`SELECT set_config('synchronous_commit', 'off', true), ` + pgsql.GenericPlansSQL + `, ` + pgsql.IndexScansSQL + `, ` + pgsql.NoSortSQL)
	}
	results := make([]LeaseResult, len(requests))
	var n int
	var result LeaseResult
	sql, dest := string(op), []any{&n, &result}
	args := []any{names, versions, segments, owners, seconds, epochs, revisions, from, to}
	if extra != nil {
		sql, dest, args = sql+", ("+extra.SQL+")", append(dest, extra.Result), append(args, extra.Arg)
	}
	b.Queue(pgsql.Expand(sql, requests[0].Store), args...).Query(func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, dest, func() error {
			results[n-1] = result
			return nil
		})
		return err
	})
	if writes {
		b.Queue("commit")
	}
	return results, db.SendBatch(ctx, b).Close()
}
