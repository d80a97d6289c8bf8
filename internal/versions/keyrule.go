package versions

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// A view can run in segments only if each row belongs to one partition. A key rule proves that without storing the
// keys: it derives the partition from the key. Build.KeyRule lists, one per line, the rules that all keys have
// followed so far. It is empty before the first key, and one of these values when no rule is left.
const (
	noRule     = "none"    // no rule fitted the first batch; the build waits for [MergeSegments]
	ruleBroken = "broken"  // a later batch broke the last rule; the build waits for [MergeSegments]
	keyCrosses = "crosses" // the build permanently has one segment
)

// KeyRules collects the rules that the keys of a batch follow. The zero value has seen no key.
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

// Confirm reports whether the batch and all earlier ones, of any segment, follow a common rule. It stores the rules
// that remain, and runs no SQL if b lists them already.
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
	err := db.QueryRow(ctx, pgsql.Expand(`
UPDATE {schema}.projection_versions SET key_rule = CASE
    WHEN key_rule IN ($4, $6) THEN key_rule
    WHEN key_rule = '' THEN coalesce(nullif($3::text, ''), $4)
    ELSE coalesce((SELECT string_agg(r, E'\n' ORDER BY r) FROM unnest(string_to_array(key_rule, E'\n')) r WHERE r = ANY (string_to_array($3, E'\n'))), $5) END
 WHERE consumer = $1 AND version = $2 RETURNING key_rule`, b.Store), b.Name, b.Version, all, noRule, ruleBroken, keyCrosses).Scan(&b.KeyRule)
	return MaySegment(b), err
}

// MaySegment reports whether the number of b's segments may be changed.
func MaySegment(b Build) bool { return !MustMerge(b) && b.KeyRule != keyCrosses }

// MustMerge reports whether b waits for [MergeSegments].
func MustMerge(b Build) bool { return b.KeyRule == noRule || b.KeyRule == ruleBroken }

// SegmentNote explains why b ignores its configured number of segments. It returns "" if b uses that number.
func SegmentNote(b Build) string {
	if MaySegment(b) {
		return ""
	}
	return "runs in one segment because its key crosses partitions: remove Segments, or start the key with the stream ID or partition key in a new Version"
}

// MergeSegments puts a view whose key crosses partitions on one segment. If one segment was ahead of another, a row
// might receive its events out of order. An active view is then rebuilt, and an inactive one starts again.
func MergeSegments(ctx context.Context, pool *pgxpool.Pool, ref registry.Ref) error {
	return Transact(ctx, pool, ref.Store, ref.Name, func(tx pgx.Tx, builds []Build) error {
		b, _ := Find(builds, ref.Version)
		if !MustMerge(b) {
			return nil
		}
		if err := registry.Resegment(ctx, tx, ref, 1); err != nil {
			return err
		}
		if err := update(ctx, tx, ref, "key_rule = $3, "+restartWorkers, keyCrosses); err != nil {
			return err
		}
		applied, err := registry.Progress(ctx, tx, ref)
		if err != nil || b.KeyRule == noRule || slices.Min(applied) == slices.Max(applied) {
			return err
		}
		if b.Role != Active {
			return replayFromStart(ctx, tx, b, slices.Max(applied))
		}
		if slices.ContainsFunc(builds, Build.IsShadow) { // the shadow checks the same keys itself
			return nil
		}
		b.Segments, b.KeyRule = 1, keyCrosses
		return addShadow(ctx, tx, b)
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
