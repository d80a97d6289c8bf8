package registry

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Progress returns the applied position of each partition. It is empty if the consumer has no segments.
func Progress(ctx context.Context, db pgsql.DB, ref Ref) (applied []int64, err error) {
	err = ref.queryRow(ctx, db, progressSQL).Scan(&applied)
	return applied, err
}

const progressSQL = `
SELECT array_agg(greatest(s.floor, c.applied) ORDER BY p.n)
  FROM {schema}.segments s CROSS JOIN generate_series(s.first_partition, s.last_partition) AS p(n)
  LEFT JOIN {schema}.checkpoints c ON c.consumer = $1 AND c.version = $2 AND c.topic = '' AND c.partition = p.n
 WHERE s.consumer = $1 AND s.version = $2`

// Fence locks the consumer's segments and revokes their leases. Later statements of a read committed transaction see
// everything that the owners committed. After the transaction commits, the owners must acquire new leases and reload
// their state.
func Fence(ctx context.Context, tx pgsql.DB, ref Ref) error {
	return fence(ctx, tx, ref, unowned)
}

const unowned = `owner = '', expires_at = '-infinity'`

// lockAttempts is the number of tries to lock a segment. A statement that has waited for [Resegment] finds neither the
// old rows nor the new ones, so it needs a second try.
const lockAttempts = 2

func fence(ctx context.Context, tx pgsql.DB, ref Ref, lease string, args ...any) error {
	sql := pgsql.Expand(`
UPDATE {schema}.segments SET epoch = epoch + 1, parked_rev = parked_rev + 1, `+lease+`
 WHERE consumer = $1 AND version = $2 AND segment = ANY (ARRAY(
   SELECT segment FROM {schema}.segments WHERE consumer = $1 AND version = $2 ORDER BY segment FOR UPDATE))`, ref.Store)
	for range lockAttempts {
		if tag, err := tx.Exec(ctx, sql, append([]any{ref.Name, ref.Version}, args...)...); err != nil || tag.RowsAffected() > 0 {
			return err
		}
	}
	return nil
}

// QueueFenceAll revokes every lease of a restored store. The restore also reverted the fencing tokens, so they jump by
// a random distance: a process from before the restore must not find its token valid again.
func QueueFenceAll(b *pgx.Batch, store string) {
	b.Queue(pgsql.Expand(`
UPDATE {schema}.segments SET epoch = epoch + 1 + floor(random() * 1e12)::bigint, owner = '', expires_at = '-infinity'`, store))
}

// Reset moves all partitions to a position, forward or back. Call [Fence] first, in the same transaction.
func Reset(ctx context.Context, tx pgx.Tx, ref Ref, to eventstore.Position) error {
	return ref.exec(ctx, tx, `
WITH gone AS (DELETE FROM {schema}.checkpoints WHERE consumer = $1 AND version = $2)
UPDATE {schema}.segments SET floor = $3 WHERE consumer = $1 AND version = $2`, to.Ordinal())
}

// SetCheckpoint moves one partition ahead of its segment. Call [Fence] first, in the same transaction.
func SetCheckpoint(ctx context.Context, tx pgx.Tx, ref Ref, partition int, to eventstore.Position) error {
	return ref.exec(ctx, tx, `
INSERT INTO {schema}.checkpoints (consumer, version, topic, partition, applied) VALUES ($1, $2, '', $3, $4)
ON CONFLICT (consumer, version, topic, partition) DO UPDATE SET applied = excluded.applied`, partition, to.Ordinal())
}

// LockPartition locks the segment of a partition and returns its number, or nil if there is none.
func LockPartition(ctx context.Context, tx pgx.Tx, ref Ref, partition int) (segment *int, err error) {
	for i := 0; i < lockAttempts && segment == nil && err == nil; i++ {
		err = ref.queryRow(ctx, tx, `
SELECT (SELECT segment FROM {schema}.segments
         WHERE consumer = $1 AND version = $2 AND $3 BETWEEN first_partition AND last_partition FOR UPDATE)`, partition).Scan(&segment)
	}
	return segment, err
}

// ParkedChanged makes a segment's owner reload its blocked keys before it commits. If fence is set, the owner also
// loses its lease.
func ParkedChanged(ctx context.Context, tx pgx.Tx, ref Ref, segment int, fence bool) error {
	return ref.exec(ctx, tx, `
UPDATE {schema}.segments SET parked_rev = parked_rev + 1, epoch = epoch + $4::bool::int
 WHERE consumer = $1 AND version = $2 AND segment = $3`, segment, fence)
}

// Pause fences a consumer and stops all workers from taking it. Its leases stay reserved for a minute, because a worker
// that is waiting for the segment's lock has already read the old state.
func Pause(ctx context.Context, tx pgx.Tx, ref Ref, reason string) error {
	if err := Fence(ctx, tx, ref); err != nil {
		return err
	}
	return ref.exec(ctx, tx, `
WITH reserved AS (
  UPDATE {schema}.segments SET owner = '`+operatorOwner+`', expires_at = clock_timestamp() + interval '1 minute' WHERE consumer = $1 AND version = $2)
UPDATE {schema}.consumers SET state = 'paused', reason = $3, since = clock_timestamp() WHERE consumer = $1 AND version = $2`, reason)
}
