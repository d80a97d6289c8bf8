package viewcheck

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// viewStamp identifies the contents of a view's table. When it changes, rows that were read earlier cannot be compared
// with a replay.
type viewStamp struct {
	table    int64  // the OID; 0 unless the version is active
	build    string // changes when a rebuild is merged into the table
	erasures int64
	ready    bool
}

func (s viewStamp) sameRows(other viewStamp) bool {
	return s.table == other.table && s.build == other.build
}

func readStamp(ctx context.Context, db pgsql.DB, s Subject) (versions.Build, viewStamp, error) {
	return readStampAs(ctx, db, s, versions.Active)
}

// readStampAs returns the zero stamp unless the subject's version has the role.
func readStampAs(ctx context.Context, db pgsql.DB, s Subject, role string) (b versions.Build, now viewStamp, err error) {
	builds, err := versions.List(ctx, db, s.Ref.Store, s.Ref.Name)
	if b, _ = versions.Find(builds, s.Ref.Version); err != nil || b.Role != role {
		return b, now, err
	}
	lacksFold := slices.ContainsFunc(b.Types, func(t string) bool { return !slices.Contains(s.Types, t) })
	if err := db.QueryRow(ctx, "SELECT coalesce(to_regclass($1)::oid::bigint, 0)", s.Table).Scan(&now.table); err != nil {
		return b, now, err
	}
	now.build = b.Generation.String()
	var erasing bool
	now.erasures, erasing, err = versions.CountErasures(ctx, db, s.Ref.Store, s.Personal)
	now.ready = b.Complete && !b.HasPending && !lacksFold && !erasing
	return b, now, err
}

// replay folds the events that the rows of a sample contained in one snapshot. The log does not change, so the
// snapshot ends before the replay begins.
type replay struct {
	Worker
	sample  Sample
	applied applied
	// reordered is set if the view may have applied events of different partition keys out of log order.
	reordered bool
	// The replay reads the log from after to scanEnd, and then the listed positions.
	after, scanEnd int64
	listed         []int64
	omitted        []string // keys whose streams are too long
	read           int      // events so far
	sampled        []string // the types of which an event has chosen a row
}

// scanStep limits the positions that one query passes.
const scanStep = 50_000

func beginReplay(ctx context.Context, log Log, s Subject, want viewStamp) (*replay, error) {
	safe, err := log.SafeHead(ctx)
	if err != nil {
		return nil, err
	}
	r := &replay{sample: s.NewSample()}
	snapshot := pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly}
	err = pgx.BeginTxFunc(ctx, log.Pool, snapshot, func(tx pgx.Tx) error {
		// The lock precedes the snapshot, which would not see the rows of a table that is switched in later.
		_, err := tx.Exec(ctx, "SET LOCAL lock_timeout = '2s'; SET LOCAL statement_timeout = '30s'; "+pgsql.LockForReadSQL(append(tablesOfReplay(s.Ref.Store), s.Table)...)+
			"; SELECT "+pgsql.NoJITSQL+", "+pgsql.NoTransactionTimeoutSQL+", "+pgsql.NoTenantSQL)
		if err != nil {
			return err
		}
		b, now, err := readStamp(ctx, tx, s)
		if err == nil && now != want {
			err = errViewChanged
		}
		if err != nil {
			return err
		}
		r.Build, r.Types = b, s.Types
		return r.load(ctx, tx, s.Keys, safe.Ordinal())
	})
	if err != nil {
		return nil, err
	}
	return r, nil
}

func (r *replay) load(ctx context.Context, tx pgx.Tx, keys Keys, safe int64) (err error) {
	if r.applied, err = r.readApplied(ctx, tx); err != nil {
		return err
	}
	r.after, r.scanEnd = r.applied.start, r.applied.end
	err = tx.QueryRow(ctx, r.sql(`SELECT `+unorderedSQL+` OR `+parking.HasFailedSQL("$1", "$2")), r.Build.Name, r.Build.Version).Scan(&r.reordered)
	if err != nil {
		return err
	}
	q := r.nextRange(SampleRows)
	q.Unchecked = true // the replay checks this range
	first, err := r.log(tx).Scan(ctx, q)
	if err != nil {
		return err
	}
	ofEachType, err := r.firstOfEachType(ctx, tx)
	if err != nil {
		return err
	}
	for _, e := range ofEachType {
		r.sampled = append(r.sampled, e.Type)
	}
	if err := r.sample.Load(ctx, tx, append(ofEachType, r.onlyApplied(first.Events)...)); err != nil {
		if pgsql.IsMissing(err) || ctx.Err() != nil {
			return err
		}
		return foldError{err}
	}
	if listed, err := r.listStreams(ctx, tx, keys); listed || err != nil || !r.Build.IsInline() {
		return err
	}
	// Beyond the safe head, appends that the snapshot does not see may commit later.
	r.scanEnd = min(r.scanEnd, safe)
	r.listed, err = r.log(tx).Positions(ctx, eventlog.Query{After: safe, Through: eventlog.Unbounded, Limit: cheapEvents})
	if err == nil && len(r.listed) == cheapEvents {
		return errViewChanged
	}
	return err
}

// firstOfEachType returns the first applied event of each type and schema version, so that the sample also has the rows of
// rare folds. It searches only both ends of a long log.
func (r *replay) firstOfEachType(ctx context.Context, tx pgx.Tx) ([]eventstore.RecordedEvent, error) {
	var positions []int64
	err := tx.QueryRow(ctx, r.sql(`
SELECT ARRAY(SELECT min(e.position) FROM `+eventlog.OfTypesSQL("e.position, e.type, e.schema_version", "$1::text[]")+` e
              WHERE e.position > $2::bigint AND e.position <= $2::bigint + $4::bigint OR e.position > $3::bigint - $4::bigint AND e.position <= $3::bigint
              GROUP BY e.type, e.schema_version ORDER BY 1 LIMIT $5)`),
		r.Types, r.applied.start, r.applied.end, scanStep, SampleRows).Scan(&positions)
	if err != nil {
		return nil, err
	}
	events, err := r.log(tx).At(ctx, positions)
	return r.onlyApplied(events), err
}

// unorderedSQL is true if the view $1, version $2, does not receive the events of different partition keys in log order.
const unorderedSQL = `EXISTS (SELECT FROM (` + registry.InputSQL + `) c WHERE kind = 'inline' OR source <> '')`

// listStreams restricts the replay to the streams of the sample, if the keys name them. It prefers short streams.
func (r *replay) listStreams(ctx context.Context, tx pgx.Tx, keys Keys) (bool, error) {
	prefixes := []string{""}
	if keys.all(StreamID) {
		var err error
		if prefixes, err = r.log(tx).Categories(ctx, maxCategories); err != nil || len(prefixes) == maxCategories {
			return false, err
		}
		for i := range prefixes {
			prefixes[i] += "-"
		}
	} else if !keys.all(StreamName) {
		return false, nil
	}
	var listed []int64
	var omitted []string
	chosen := r.sample.Keys()
	err := tx.QueryRow(ctx, r.sql(`
WITH found AS MATERIALIZED (
  SELECT k.key, array_agg(s.stream_id) AS streams, sum(sum(s.last_version)) OVER (ORDER BY sum(s.last_version), k.key) <= $3 AS fits
    FROM unnest($1::text[]) k(key), unnest($2::text[]) prefix, LATERAL `+eventlog.StreamSQL("prefix || k.key")+` s
   GROUP BY k.key)
SELECT ARRAY(SELECT key FROM found WHERE NOT fits),
       ARRAY(SELECT e.position FROM found, unnest(streams) stream,
                    LATERAL (`+eventlog.OfStreamSQL("e.position", "stream")+` OFFSET 0) e WHERE fits ORDER BY 1)`),
		pgsql.NotNull(chosen), pgsql.NotNull(prefixes), cheapEvents).Scan(&omitted, &listed)
	if err != nil || len(chosen) > 0 && len(omitted) == len(chosen) {
		return false, err
	}
	r.scanEnd, r.listed, r.omitted = r.after, listed, omitted
	return true, eventlog.RequireHistory(ctx, tx, r.Build.Store, r.after, r.applied.end)
}

// proceed folds about budget events, or for about the time limit, and reports whether none is left.
func (r *replay) proceed(ctx context.Context, db pgsql.DB, budget int, timeLimit time.Duration) (finished bool, err error) {
	began, limit := time.Now(), r.read+budget
	for r.after < r.scanEnd || len(r.listed) > 0 {
		if r.read >= limit || time.Since(began) > timeLimit {
			return false, nil
		}
		events, err := r.nextPage(ctx, db, min(pageEvents, budget))
		if err != nil {
			return false, err
		}
		r.read += len(events)
		if err := r.sample.Fold(r.onlyApplied(events)); err != nil {
			return false, foldError{err}
		}
	}
	return true, nil
}

func (r *replay) nextPage(ctx context.Context, db pgsql.DB, size int) ([]eventstore.RecordedEvent, error) {
	q := r.nextRange(size)
	if r.after >= r.scanEnd {
		positions := r.listed[:min(size, len(r.listed))]
		q = eventlog.Query{
			After: positions[0] - 1, Through: positions[len(positions)-1], Types: r.Types, Limit: size,
			Where: "e.position = ANY ($1::bigint[])", Args: []any{positions},
		}
	}
	page, err := r.log(db).Scan(ctx, q)
	if err != nil {
		return nil, err
	}
	r.after = page.Through.Ordinal()
	passed, _ := slices.BinarySearch(r.listed, r.after+1)
	r.listed = r.listed[passed:]
	return page.Events, nil
}

// nextRange selects the next events of the view's types, up to scanEnd.
func (r *replay) nextRange(size int) eventlog.Query {
	return eventlog.Query{After: r.after, Through: min(r.scanEnd, r.after+scanStep), Types: r.Types, Limit: size}
}

func (r *replay) log(db pgsql.DB) eventlog.Reader {
	return eventlog.Reader{DB: db, Schema: r.Build.Store}
}

func (r *replay) onlyApplied(events []eventstore.RecordedEvent) []eventstore.RecordedEvent {
	return slices.DeleteFunc(events, func(e eventstore.RecordedEvent) bool {
		return !r.Build.IsInline() && (e.Position.Ordinal() <= r.applied.start || !r.applied.contains(&e))
	})
}

// tally counts the rows of a finished replay.
type tally struct {
	compared, different int
	lossy               bool     // see Comparison.Lossy
	sampled             []string // as in the replay
	// unordered counts further rows, which may have received their events out of log order. reordered counts those that differ.
	unordered, reordered int
}

func (t tally) hasDifference() bool { return t.different+t.reordered > 0 }

// count compares the rows of a finished replay of s.
func (r *replay) count(s Subject) (t tally) {
	t.sampled = r.sampled
	for _, c := range r.sample.Compare() {
		t.lossy = t.lossy || c.Lossy
		switch {
		case slices.Contains(r.omitted, c.Key):
		case !c.Shared || !r.reordered:
			if t.compared++; c.Different {
				t.different++
			}
		case s.NewWorker != nil: // which events are late for a window always depends on their order
			if t.unordered++; c.Different {
				t.reordered++
			}
		}
	}
	return t
}
