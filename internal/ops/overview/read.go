package overview

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/blocking"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/diagnostic"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/projection/admin"
)

// Part names a part of a reading that can fail while the others are read.
type Part string

// The parts that have gauges or figures of their own.
const (
	PartLog       Part = "log"
	PartConsumers Part = "consumers"
	PartCommands  Part = "commands"
	PartSagas     Part = "sagas"
	PartSchedules Part = "schedules"
	PartErasures  Part = "erasures"
	PartProcesses Part = "processes"
)

const (
	partTimeout = 30 * time.Second // applies if the context has no deadline
	lockTimeout = 2 * time.Second
	// hurriedTimeout limits a step that may meet a lock, on a connection that would wait for it.
	hurriedTimeout = 250 * time.Millisecond
)

type unreadPart struct {
	name Part
	err  error
}

// step reads a part, or a piece of it.
type step struct {
	part Part
	read func(context.Context) error
}

// reader fills a reading.
type reader struct {
	Reading
	pool    *pgxpool.Pool
	tx      pgx.Tx
	sources *diagnostic.Sources
	// hurried is set if a table is locked against reads, and the statements of pool have no lock timeout.
	hurried bool
}

// onlyTimedOut reports whether no part is missing for another reason than a timeout.
func (r Reading) onlyTimedOut() bool {
	return !slices.ContainsFunc(r.unread, func(u unreadPart) bool { return !isTimeout(u.err) })
}

func isTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || pgsql.Is(err, pgsql.LockNotAvailable, pgsql.QueryCanceled) // statement timeout
}

func (r *reader) readAll(ctx context.Context) {
	// These steps use the pool, because they expect errors or start transactions of their own.
	for _, s := range []step{{"tenants", r.readTenants}, {"tenants", r.readMoves}, {PartConsumers, r.readBuilds}, {"windows", r.readWindows}, {"findings", r.readFindings}, {"tags", r.readTags},
		{PartCommands, r.readWaiting}, {PartCommands, r.readFailedCommands}, {"database", r.probeDatabase}, {PartProcesses, r.readProcesses}, {"restarts", r.readCrashes},
		{"mirrors", r.readMirrors}} {
		r.run(ctx, s)
	}
	r.run(ctx, step{PartConsumers, r.refreshCheckpoints})
	steps := []step{{PartSagas, r.readSagas}, {PartSagas, r.readStreaks}, {PartSchedules, r.readSchedules}, {PartErasures, r.readErasures}, {"retries", r.readFailing},
		{PartLog, r.readLog}, {PartConsumers, r.readConsumers}}
	for len(steps) > 0 {
		steps = r.runInSnapshot(ctx, steps)
	}
	if r.Erasures.Count > 0 {
		r.run(ctx, step{PartErasures, r.readDeletion})
	}
}

// Has reports whether a part was read. Otherwise its fields are zero or incomplete.
func (r Reading) Has(part Part) bool {
	return !slices.ContainsFunc(r.unread, func(u unreadPart) bool { return u.name == part })
}

// run gives a step half of the remaining time, so that a slow query leaves time for the other parts. The consumers are
// read last, and get all of it.
func (r *reader) run(ctx context.Context, s step) (ok bool) {
	limit := partTimeout
	if deadline, set := ctx.Deadline(); set {
		limit = time.Until(deadline) / 2
	}
	if r.hurried && r.tx == nil {
		limit = min(limit, hurriedTimeout)
	}
	if s.part != PartConsumers || r.tx == nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	err := s.read(ctx)
	r.recordFailure(s.part, err)
	return err == nil
}

func (r *reader) recordFailure(part Part, err error) {
	if err != nil && r.Has(part) {
		r.unread = append(r.unread, unreadPart{part, err})
		r.Unknown = append(r.Unknown, part)
	}
}

// runInSnapshot runs steps in one transaction until one fails, and returns those that remain.
func (r *reader) runInSnapshot(ctx context.Context, steps []step) []step {
	settings := bulk.Tx{ReadOnly: true, LockTimeout: lockTimeout}
	if r.readsWait {
		settings.LockTimeout = blocking.Impatience
	}
	err := settings.Run(ctx, r.pool, func(tx pgx.Tx) error {
		r.tx = tx
		defer func() { r.tx = nil }()
		err := r.row(ctx, snapshotSQL, nil, &r.At, nil, nil)
		for ok := err == nil; ok && len(steps) > 0; steps = steps[1:] {
			ok = r.run(ctx, steps[0])
		}
		return err
	})
	if err == nil {
		return steps
	}
	for _, s := range steps {
		r.recordFailure(s.part, err)
	}
	return nil
}

// snapshotSQL also makes the later statements use ordered index scans, which stop at their limit.
const snapshotSQL = `SELECT clock_timestamp(), ` + pgsql.IndexOrderSQL

// refreshCheckpoints comes just before the snapshot, which would otherwise show resting checkpoints as lag.
func (r *reader) refreshCheckpoints(ctx context.Context) error {
	if !r.readsWait && r.Has(PartConsumers) {
		progress.Refresh(ctx, r.pool, r.Schema)
	}
	return nil
}

func (r *reader) readBuilds(ctx context.Context) (err error) {
	r.projections, err = admin.New(r.pool, r.Schema).List(ctx)
	if len(r.projections) > 0 {
		r.differing, err = viewcheck.ListDiffering(ctx, r.pool, r.Schema)
	}
	return err
}

// row scans one row. A NULL time is read as zero.
func (r *reader) row(ctx context.Context, sql string, args []any, into ...any) error {
	return r.tx.QueryRow(ctx, pgsql.Expand(sql, r.Schema), args...).Scan(bulk.Into(into...)...)
}

// query runs a statement in the reading's transaction. An error is reported by the returned rows.
func (r *reader) query(ctx context.Context, sql string, args ...any) pgx.Rows {
	rows, _ := r.tx.Query(ctx, pgsql.Expand(sql, r.Schema), args...)
	return rows
}

func (r *Reading) checkUnread() {
	if len(r.denied) > 0 {
		tables := strings.Join(r.denied, ", ")
		r.report(Problem{}, Info, Unreadable, "This role may not read "+tables+", so the status can miss problems.",
			"Grant it SELECT on "+tables+".")
	}
	if len(r.unread) == 0 {
		return
	}
	var names []string
	for _, u := range r.unread {
		names = append(names, string(u.name))
	}
	cause := "a query failed"
	if isTimeout(r.unread[0].err) {
		cause = "a query is slow or waits for a lock"
	}
	about := Problem{Detail: r.unread[0].err.Error(), waits: r.onlyTimedOut()}
	about.effect = fmt.Sprintf("the status of the %s is unknown", listSome(names))
	r.report(about, Warning, Unreadable, fmt.Sprintf("The status of the %s is unknown, because %s.", strings.Join(names, ", "), cause),
		"Look for long transactions and lock waits in pg_stat_activity.")
}

func (r *reader) readErasures(ctx context.Context) error {
	var oldest time.Time
	err := r.row(ctx, erasuresSQL, []any{maxCounted}, &r.Erasures.Count, &oldest, &r.everErased)
	r.Erasures.Age, r.Erasures.Estimated = r.age(oldest), r.Erasures.Count == maxCounted
	return err
}

// readDeletion reads the work that the oldest unfinished deletion of a stream waits for.
func (r *reader) readDeletion(ctx context.Context) (err error) {
	var pending bool // checked first, because the full status reads pg_locks
	if err = r.pool.QueryRow(ctx, pgsql.Expand("SELECT EXISTS (SELECT FROM ("+versions.PendingErasuresSQL+") e WHERE "+control.IsDeletionSQL+")", r.Schema)).
		Scan(&pending); pending {
		r.deletion, _, err = inner.Of(erasing.New(r.pool, r.Schema)).OldestDeletion(ctx)
	}
	return err
}

const erasuresSQL = `
SELECT count(*), min(requested_at), ` + versions.EverErasedSQL + `
  FROM (` + versions.PendingErasuresSQL + ` ORDER BY number LIMIT $1) e`
