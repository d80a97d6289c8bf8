package versions

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// A view can run in several segments only if each row receives events from a single partition. Otherwise two workers
// could write the same row. A key rule is a pattern in the row keys that guarantees this. There are two kinds:
//
//   - `key "order-"`: every event's partition key is that prefix followed by the row's key.
//   - `stream "order"`: every event is in that category, and the row's key is the ID of the event's stream.
//
// Build.KeyRule lists, one per line, the rules that all rows have matched so far. It is empty before the first row.
// When no rule matches any more, it holds one of these values.
const (
	keysSpanFromStart = "none"    // the first batch had keys that may span partitions; [MergeSegments] must run
	keysSpanLater     = "broken"  // a later batch had keys that may span partitions; [MergeSegments] must run
	segmentsMerged    = "crosses" // [MergeSegments] has run, and the view stays on one segment
)

// KeyRules checks whether the row keys of a batch are derived from the events' stream IDs or partition keys. If they
// are, no two segments write the same row. The zero value is ready for use.
type KeyRules struct {
	seen                  bool
	byStream, byPartition bool
	category, prefix      string
}

// Add records that e changes a row whose first key column is key.
func (r *KeyRules) Add(e *eventstore.RecordedEvent, key string) {
	prefix, isSuffix := strings.CutSuffix(e.PartitionKey, key)
	if !r.seen {
		*r = KeyRules{true, e.Stream.ID != "", true, e.Stream.Category, prefix}
	}
	r.byStream = r.byStream && key == e.Stream.ID && r.category == e.Stream.Category
	r.byPartition = r.byPartition && isSuffix && r.prefix == prefix
}

// WithinTenant returns e without the tenant in its stream ID and partition key, for a row that belongs to tenant.
func WithinTenant(e *eventstore.RecordedEvent, tenant string) *eventstore.RecordedEvent {
	if tenant == "" {
		return e
	}
	key := strings.Replace(e.PartitionKey, "-"+tenant+"/", "-", 1)
	if strings.LastIndex(key, "-") == 0 { // tenancy.Key has added the dash
		key = key[1:]
	}
	return &eventstore.RecordedEvent{Stream: e.ShortStream(), PartitionKey: key}
}

// Confirm reports whether the view can continue in several segments. That requires the row keys of this batch and of
// all earlier batches, in any segment, to be derived from their events in the same way. Confirm stores the patterns
// that still match in Build.KeyRule, and runs no SQL if they are unchanged.
func (r *KeyRules) Confirm(ctx context.Context, db pgsql.DB, b Build) (bool, error) {
	var rules []string
	if r.byPartition {
		rules = append(rules, "key "+strconv.Quote(r.prefix))
	}
	if r.byStream {
		rules = append(rules, "stream "+strconv.Quote(r.category))
	}
	all := strings.Join(rules, "\n")
	if !r.seen || all != "" && all == b.KeyRule || slices.Contains(rules, b.KeyRule) {
		return true, nil
	}
	err := pgsql.ReadCommitted(db).QueryRow(ctx, pgsql.Expand(`
UPDATE {schema}.projection_versions SET partition_rule = CASE
    WHEN partition_rule IN ($4, $6) THEN partition_rule
    WHEN partition_rule = '' THEN coalesce(nullif($3::text, ''), $4)
    ELSE coalesce((SELECT string_agg(r, E'\n' ORDER BY r) FROM unnest(string_to_array(partition_rule, E'\n')) r WHERE r = ANY (string_to_array($3, E'\n'))), $5) END
 WHERE consumer = $1 AND version = $2 RETURNING partition_rule`, b.Store), b.Name, b.Version, all, keysSpanFromStart, keysSpanLater, segmentsMerged).Scan(&b.KeyRule)
	return MaySegment(b), err
}

// MaySegment reports whether the number of b's segments may be changed.
func MaySegment(b Build) bool { return !MustMerge(b) && b.KeyRule != segmentsMerged }

// MustMerge reports whether b's rows may span partitions, so that its workers cannot run until [MergeSegments] has run.
func MustMerge(b Build) bool { return b.KeyRule == keysSpanFromStart || b.KeyRule == keysSpanLater }

// SegmentNote explains why b ignores its configured number of segments. It returns "" if b uses that number.
func SegmentNote(b Build) string {
	if MaySegment(b) {
		return ""
	}
	return "runs in one segment because its key crosses partitions: remove Segments, or start the key with the stream ID or partition key in a new Version"
}

// MergeSegments reduces a view to one segment, because its rows receive events from several partitions. If the segments
// had different checkpoints or a backlog, a row might now receive its events out of order. In that case an active view
// is rebuilt, and an inactive one restarts from the beginning of the log.
func MergeSegments(ctx context.Context, pool *pgxpool.Pool, ref registry.Ref) error {
	return Transact(ctx, pool, ref.Store, ref.Name, func(tx pgx.Tx, builds []Build) error {
		b, _ := Find(builds, ref.Version)
		if !MustMerge(b) {
			return nil
		}
		if err := registry.Resegment(ctx, tx, ref, 1); err != nil {
			return err
		}
		if err := update(ctx, tx, ref, "partition_rule = $3, "+restartWorkers, segmentsMerged); err != nil {
			return err
		}
		cut, err := registry.ReadCut(ctx, tx, ref)
		applied := cut.Applied
		if err != nil || b.KeyRule == keysSpanFromStart || slices.Min(applied) == slices.Max(applied) && len(cut.Backlogs) == 0 {
			return err
		}
		if b.Role != Active {
			return replayFromStart(ctx, tx, b, slices.Max(applied))
		}
		if slices.ContainsFunc(builds, Build.IsShadow) { // a rebuild is already running, and detects the same problem by itself
			return nil
		}
		b.Segments, b.KeyRule = 1, segmentsMerged
		return addShadowWithDiscards(ctx, tx, b)
	})
}

// replayFromStart empties a view and resets its checkpoints. The view is incomplete until it has reached target. The
// caller has fenced b.
func replayFromStart(ctx context.Context, tx pgx.Tx, b Build, target int64) error {
	if err := registry.Reset(ctx, tx, b.Ref, eventstore.Position{}); err != nil {
		return err
	}
	if err := SetTarget(ctx, tx, b.Ref, max(b.Target, target)); err != nil {
		return err
	}
	batch := &pgx.Batch{}
	b.deadLetters().Reset(batch, parking.By{Actor: "projection.Runner", Reason: "the view started again in one segment"})
	batch.Queue("DELETE FROM " + pgsql.Quote(b.Home, b.Storage()))
	return tx.SendBatch(ctx, batch).Close()
}
