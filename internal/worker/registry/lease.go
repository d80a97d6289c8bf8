package registry

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Lease is one owner's claim on a segment. Every write checks Epoch, the fencing token.
type Lease struct {
	Ref
	Segment  int
	Owner    string
	Duration time.Duration
	// AfterOutage keeps Take from counting a restart, because the previous owner may have been unable to renew.
	AfterOutage bool

	Epoch, ParkedRev int64
}

// Takeover is the state of a segment at the moment when its lease is acquired.
type Takeover struct {
	State, Source string // the consumer's state and source before the takeover
	Checkpoint    int64
	First, Last   int // the partitions of the segment, both inclusive
	StoreEpoch    uuid.UUID
	Partitions    int // the store's partition count

	Restarts int // see RestartsSQL
	// Crashed reports that the previous owner did not release the lease. CrashedBefore reports that the same happened
	// in the ten minutes before, with or without progress in between.
	Crashed, CrashedBefore bool
}

const (
	// RestartsSQL is the number of restarts without progress of a segment s: takeovers in a row of a lease that was not
	// released. A commit resets it. So does an owner that keeps the lease for two durations, and at least five seconds.
	RestartsSQL = `(CASE WHEN s.committed_at > s.restarted_at OR s.expires_at > s.restarts_settle_at THEN 0 ELSE s.restarts END)`

	// SuspectedSQL is the most deaths that count against one message of the consumer of a segment s, including a call in
	// progress. Among consumers that restart together, the likely cause has the highest value.
	SuspectedSQL = `(SELECT coalesce(max(x.deaths), 0) FROM {schema}.suspects x
  WHERE x.consumer = s.consumer AND x.version = s.version AND x.owner <> '' AND x.noted_at > clock_timestamp() - interval '10 minutes')`

	// IsolatedSQL is true if the message that killed the process has failed for good since the latest restart of segment s.
	// The restarts are then history, although an idle segment keeps its count for a while. The segments of a process are not
	// taken over at the same instant.
	IsolatedSQL = `EXISTS (SELECT FROM {schema}.suspects i WHERE i.owner = '' AND i.noted_at > s.restarted_at - interval '3 seconds')`

	// crashedSQL is true in Take if another worker has left its name in the lease. Names that operators and outdated
	// workers leave there lack the process ID.
	crashedSQL = `(NOT $6 AND s.owner <> $4 AND s.owner ~ '^[^ ]*/[0-9]+/')`
)

// leaseEnded is true for a segment s whose lease has ended. An expiry beyond the longest possible lease means that the
// clock was set back, so it counts as ended too. The fence keeps that lease's owner from committing.
const leaseEnded = `(s.expires_at < clock_timestamp() OR s.expires_at > clock_timestamp() + interval '25 hours' OR s.owner = '')`

// Take acquires the lease and sets its Epoch and ParkedRev. The same statement resumes a stopped consumer. An owner that
// is unsure of its last commit can take its own lease again. The error is [pgx.ErrNoRows] if the lease is unavailable.
func (l *Lease) Take(ctx context.Context, db pgsql.DB) (t Takeover, err error) {
	err = l.queryRow(ctx, db, `
WITH c AS (
  SELECT state, source FROM {schema}.consumers WHERE consumer = $1 AND version = $2),
u AS (
  UPDATE {schema}.segments AS s
     SET owner = $4, epoch = s.epoch + 1, expires_at = clock_timestamp() + make_interval(secs => $5),
         restarts = `+RestartsSQL+` + `+crashedSQL+`::int,
         restarted_at = CASE WHEN `+crashedSQL+` THEN statement_timestamp() ELSE s.restarted_at END,
         restarts_settle_at = CASE WHEN `+crashedSQL+` THEN clock_timestamp() + make_interval(secs => $5::float8 + greatest(2 * $5::float8, 5)) ELSE s.restarts_settle_at END
    FROM c
   WHERE s.consumer = $1 AND s.version = $2 AND s.segment = $3 AND c.state <> 'paused'
     AND (`+leaseEnded+` OR s.owner = $4 OR `+AbandonedSQL("$1", "$2", "s.owner", "$4")+`)
  RETURNING s.epoch, s.parked_rev, s.floor, s.first_partition, s.last_partition, s.restarts, s.restarted_at = statement_timestamp()),
r AS (
  UPDATE {schema}.consumers AS x SET state = 'running', reason = '', since = clock_timestamp()
    FROM u WHERE x.consumer = $1 AND x.version = $2 AND x.state = 'stopped')
SELECT c.*, u.*, `+eventlog.EpochSQL+`, `+eventlog.PartitionsSQL+`,
       EXISTS (SELECT FROM {schema}.segments
                WHERE consumer = $1 AND version = $2 AND segment = $3 AND restarted_at > clock_timestamp() - interval '10 minutes')
  FROM c, u WHERE `+pgsql.ShowWarningsSQL+` <> ''`,
		l.Segment, l.Owner, l.Duration.Seconds(), l.AfterOutage).
		Scan(&t.State, &t.Source, &l.Epoch, &l.ParkedRev, &t.Checkpoint, &t.First, &t.Last, &t.Restarts, &t.Crashed,
			&t.StoreEpoch, &t.Partitions, &t.CrashedBefore)
	return t, err
}

// Stop releases the lease and records why the consumer has stopped. The error is [pgx.ErrNoRows] if the lease is lost.
func (l Lease) Stop(ctx context.Context, db pgsql.DB, reason string) error {
	return l.queryRow(ctx, db, `
WITH s AS (
  UPDATE {schema}.segments SET owner = '', expires_at = '-infinity'
   WHERE consumer = $1 AND version = $2 AND segment = $3 AND epoch = $4
  RETURNING consumer, version)
UPDATE {schema}.consumers AS c SET state = 'stopped', reason = $5, since = clock_timestamp()
  FROM s WHERE c.consumer = s.consumer AND c.version = s.version
RETURNING true`, l.Segment, l.Epoch, reason).Scan(new(bool))
}

// Moves lists changes to the checkpoints of single partitions. Position 0 means that there is no row. A row that is not
// beyond the segment's checkpoint is deleted. No slice may be nil.
type Moves struct {
	Topics        []string
	Partitions    []int32
	Before, After []int64
}

// QueueCommit queues the fence, commit_batch. It moves the checkpoints, and raises an error if the lease is lost or the
// checkpoints are not where the owner left them. It also shows the warnings of the commit, which a handler may have hidden.
func (l Lease) QueueCommit(b *pgx.Batch, from, to int64, m Moves, parkedChanged bool) {
	b.Queue(pgsql.Expand(`SELECT {schema}.commit_batch($1, $2, $3, $4, $5, $6, $7, $8::text[], $9::int[], $10::bigint[], $11::bigint[], $12), `+
		pgsql.ShowWarningsSQL, l.Store),
		l.Name, l.Version, l.Segment, l.Epoch, l.ParkedRev, from, to, m.Topics, m.Partitions, m.Before, m.After, parkedChanged)
}

// AnyLeased reports whether a segment of any consumer has an unexpired lease.
func AnyLeased(ctx context.Context, db pgsql.DB, store string) (leased bool, err error) {
	const sql = `SELECT EXISTS (SELECT FROM {schema}.segments WHERE owner <> '' AND expires_at > clock_timestamp())`
	err = db.QueryRow(ctx, pgsql.Expand(sql, store)).Scan(&leased)
	return leased, err
}

// AnyNeverLeased reports whether a segment of a running consumer still has the fencing token 0, as before its first lease.
func AnyNeverLeased(ctx context.Context, db pgsql.DB, store string) (found bool, err error) {
	const sql = `
SELECT EXISTS (SELECT FROM {schema}.segments s JOIN {schema}.consumers c USING (consumer, version)
                WHERE s.epoch = 0 AND c.state = 'running' AND c.kind <> '` + string(Inline) + `')`
	err = db.QueryRow(ctx, pgsql.Expand(sql, store)).Scan(&found)
	return found, err
}

// ReleaseOutdated releases the lease and sets its owner name to [NeedsNewerCode]. It backdates the release by waited,
// so that the worker's repeated attempts do not reset the time for which the segment has had no worker.
func (l Lease) ReleaseOutdated(ctx context.Context, db pgsql.DB, waited time.Duration) error {
	return l.exec(ctx, db, `
UPDATE {schema}.segments SET owner = $5, epoch = epoch + 1, expires_at = clock_timestamp() - make_interval(secs => $6)
 WHERE consumer = $1 AND version = $2 AND segment = $3 AND epoch = $4`, l.Segment, l.Epoch, NeedsNewerCode, waited.Seconds())
}
