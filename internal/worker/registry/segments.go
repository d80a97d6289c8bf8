package registry

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Cut is a snapshot of a consumer's progress.
type Cut struct {
	// Applied is the checkpoint of each partition. It is empty if the consumer has no segments.
	Applied []int64
	// Parked is the first unapplied position of each blocked partition key.
	Parked map[string]int64
	// Backlogs has the backlogs of each tenant that is behind.
	Backlogs map[string][]Backlog
}

// Backlog holds back the events of a tenant in a range of partitions, from the position First on.
type Backlog struct {
	FirstPartition, LastPartition int
	First                         int64
}

// BacklogWith returns the backlog that holds back an event of a tenant.
func (c Cut) BacklogWith(tenant string, e *eventstore.RecordedEvent) (Backlog, bool) {
	for _, b := range c.Backlogs[tenant] {
		if b.FirstPartition <= e.Partition && e.Partition <= b.LastPartition && e.Position.Ordinal() >= b.First {
			return b, true
		}
	}
	return Backlog{}, false
}

// ReadCut reads a consumer's checkpoints, blocked keys and backlogs from one snapshot.
func ReadCut(ctx context.Context, db pgsql.DB, ref Ref) (c Cut, err error) {
	err = ref.queryRow(ctx, db, `SELECT (`+progressSQL+`),
       (SELECT json_object_agg(sequence, first_position) FROM {schema}.parked WHERE consumer = $1 AND version = $2 AND topic = '' AND last_partition IS NULL),
       (SELECT json_object_agg(tenant, backlogs) FROM (
          SELECT {schema}.tenant_of(sequence) AS tenant, json_agg(json_build_object(
                   'FirstPartition', partition, 'LastPartition', last_partition, 'First', first_position) ORDER BY partition) AS backlogs
            FROM {schema}.parked WHERE consumer = $1 AND version = $2 AND last_partition IS NOT NULL GROUP BY 1) b)`).
		Scan(&c.Applied, &c.Parked, &c.Backlogs)
	return c, err
}

// Covers reports whether c has reached o in every partition. It ignores blocked keys.
func (c Cut) Covers(o Cut) bool {
	for partition, position := range o.Applied {
		if partition >= len(c.Applied) || c.Applied[partition] < position {
			return false
		}
	}
	return true
}

// CoversBacklogs reports whether no backlog of c holds back an event that o has applied.
func (c Cut) CoversBacklogs(o Cut) bool {
	for tenant, backlogs := range c.Backlogs {
		for _, b := range backlogs {
			passed := slices.ContainsFunc(o.Applied[min(b.FirstPartition, len(o.Applied)):min(b.LastPartition+1, len(o.Applied))],
				func(position int64) bool { return position >= b.First })
			heldBack := slices.ContainsFunc(o.Backlogs[tenant], func(a Backlog) bool {
				return a.First <= b.First && a.FirstPartition <= b.FirstPartition && a.LastPartition >= b.LastPartition
			})
			if passed && !heldBack {
				return false
			}
		}
	}
	return true
}

// Hold is like [Fence], but also keeps all workers from taking the consumer for d or until the next Fence.
func Hold(ctx context.Context, db pgsql.DB, ref Ref, d time.Duration) error {
	return fence(ctx, db, ref, `owner = '`+holdOwner+`', expires_at = clock_timestamp() + make_interval(secs => $3)`, d.Seconds())
}

// SetPaused fences a consumer and pauses or resumes it. Resuming also clears the state "stopped".
func SetPaused(ctx context.Context, tx pgx.Tx, ref Ref, paused bool, reason string) error {
	state, lease := "running", unowned
	if paused { // a worker that waits for the segment's lock has already read the old state; a short hold rejects it
		state, lease = "paused", `owner = '`+holdOwner+`', expires_at = clock_timestamp() + interval '1 second'`
	}
	if err := fence(ctx, tx, ref, lease); err != nil {
		return err
	}
	return ref.exec(ctx, tx, `
UPDATE {schema}.consumers SET state = $3, reason = $4, since = clock_timestamp() WHERE consumer = $1 AND version = $2`, state, reason)
}

// Delete removes a consumer and all rows that reference it.
func Delete(ctx context.Context, tx pgx.Tx, ref Ref) error {
	if err := Fence(ctx, tx, ref); err != nil {
		return err
	}
	return ref.exec(ctx, tx, `DELETE FROM {schema}.consumers WHERE consumer = $1 AND version = $2`)
}

// FirstSegment returns the number of the first of a projection's n segments. The stored form numbers a single
// segment 0, and several segments from 1.
func FirstSegment(n int) int { return min(n-1, 1) }

// Resegment divides a projection's partitions among n segments, at most one per partition. Every partition keeps its
// checkpoint. It fences the projection, unless the count stays the same or n is 0.
func Resegment(ctx context.Context, tx pgx.Tx, ref Ref, n int) error {
	var have int
	err := ref.queryRow(ctx, tx, `
SELECT count(*), least($3, coalesce(max(last_partition) + 1, 0)) FROM {schema}.segments WHERE consumer = $1 AND version = $2`, n).Scan(&have, &n)
	if err != nil || n == 0 || n == have {
		return err
	}
	if err := Fence(ctx, tx, ref); err != nil {
		return err
	}
	applied, err := Progress(ctx, tx, ref)
	if err != nil {
		return err
	}
	var epoch int64
	if err := ref.queryRow(ctx, tx, `
WITH gone AS (DELETE FROM {schema}.segments WHERE consumer = $1 AND version = $2 RETURNING epoch) SELECT max(epoch) FROM gone`).Scan(&epoch); err != nil {
		return err
	}
	if err := Register(ctx, tx, ref, Spec{Kind: Projection, Segments: n, Partitions: len(applied), Epoch: epoch}); err != nil {
		return err
	}
	return setProgress(ctx, tx, ref, applied)
}

// CopyProgress copies the checkpoints and the source of one consumer to another. Their segments may differ. Call
// [Fence] on both first.
func CopyProgress(ctx context.Context, tx pgx.Tx, from, to Ref) error {
	applied, err := Progress(ctx, tx, from)
	if err != nil || len(applied) == 0 {
		return err
	}
	if err := setProgress(ctx, tx, to, applied); err != nil {
		return err
	}
	return to.exec(ctx, tx, `
UPDATE {schema}.consumers SET source = (SELECT source FROM {schema}.consumers WHERE consumer = $3 AND version = $4)
 WHERE consumer = $1 AND version = $2`, from.Name, from.Version)
}

// setProgress stores a position per partition: the lowest of each segment as its checkpoint, and a row for each higher one.
func setProgress(ctx context.Context, tx pgx.Tx, ref Ref, applied []int64) error {
	if err := Reset(ctx, tx, ref, eventstore.Position{}); err != nil {
		return err
	}
	return ref.exec(ctx, tx, `
WITH p AS (SELECT n - 1 AS n, applied FROM unnest($3::bigint[]) WITH ORDINALITY AS p(applied, n)),
s AS (
  UPDATE {schema}.segments SET floor = (SELECT min(p.applied) FROM p WHERE p.n BETWEEN first_partition AND last_partition)
   WHERE consumer = $1 AND version = $2 RETURNING *)
INSERT INTO {schema}.checkpoints (consumer, version, partition, applied)
SELECT s.consumer, s.version, p.n, p.applied FROM s JOIN p ON p.n BETWEEN s.first_partition AND s.last_partition AND p.applied > s.floor`, applied)
}

// Retire marks all versions of an inbox, relay or dispatcher as removed from the application, unless a worker holds a
// lease. Checkpoints and dead letters stay. kind is empty if there is no such consumer.
func Retire(ctx context.Context, db pgsql.DB, store, name, actor, reason string) (kind Kind, retired bool, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`
WITH c AS (SELECT coalesce(min(kind), '') AS kind FROM {schema}.consumers WHERE consumer = $1),
leases AS MATERIALIZED (SELECT expires_at FROM {schema}.segments WHERE consumer = $1 ORDER BY version, segment FOR NO KEY UPDATE),
marked AS (
  UPDATE {schema}.segments SET owner = $2, epoch = epoch + 1 FROM c
   WHERE consumer = $1 AND `+KindSQL("c.kind", Kind.IsRetirable)+` AND (SELECT max(expires_at) FROM leases) < clock_timestamp()
  RETURNING 1)
SELECT kind, EXISTS (SELECT FROM marked) FROM c`, store), name, Retirement(actor, reason)).Scan(&kind, &retired)
	return kind, retired, err
}
