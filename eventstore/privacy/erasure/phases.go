package erasure

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// The stored phases of an unfinished erasure, in order.
const (
	phaseConsumers    = "consumers" // only for a deletion
	phaseTenant       = "tenant"    // this and the next only for a tenant
	phaseStreams      = "streams"
	phaseKeys         = "keys"
	phaseTransactions = "transactions"
	phaseViews        = "views" // only for a tenant
	phaseCopies       = "copies"
	phaseProjections  = "projections"
)

const (
	// maxBatch is the maximum number of erasures that run a step together.
	maxBatch = 10_000
	// maxSplits limits how often a failing batch is split. It is enough to isolate one failing erasure in a full batch.
	maxSplits = 16
	// gatherTime is the longest time that a scan waits for later erasures that could share it.
	gatherTime = 10 * time.Second
	// batchTime is how long the batches of a tenant can delay the steps of other erasures.
	batchTime = 2 * time.Second
	// lockClass is the first key of the advisory lock that a step holds.
	lockClass = "1701994867"
)

// Run continues unfinished erasures and repeats outdated ones, until ctx ends. Failures are logged and retried. Any number
// of processes may call Run. It looks for work through polled, so an App without erasures needs no connection for them.
// For the work, it opens one connection with the settings of polled, and another while it rebuilds a search index.
func (in *internals) Run(ctx context.Context, polled *pgxpool.Pool, logger *slog.Logger) error {
	e := in.erasures
	if err := e.check(); err != nil {
		return e.wrapError(err)
	}
	reporter, leave := service.Reporter(ctx, e.schema, e.pool)
	defer leave()
	pool, err := service.OpenSide(polled.Config())
	if err != nil {
		return e.wrapError(err)
	}
	defer pool.Close()
	worker := new(Erasures)
	inner.Of(worker).Init(worker, pool, e.schema)
	var revisited time.Time
	var settled string // the digest of the personal tags with which no erasure was pending or outdated
	advance := func(ctx context.Context) error {
		var pending, revisit bool
		var digest string
		err := polled.QueryRow(ctx, e.sql(`
SELECT EXISTS (SELECT FROM {schema}.erasures WHERE completed_at IS NULL), $1 AND completed, CASE WHEN completed THEN `+shapecheck.PersonalDigestSQL+` ELSE '' END
  FROM (SELECT EXISTS (SELECT FROM {schema}.erasures WHERE completed_at IS NOT NULL)) e(completed)`),
			time.Since(revisited) > revisitEvery).Scan(&pending, &revisit, &digest)
		if err == nil && (revisit || digest != settled) {
			if err = worker.repeatOutdated(ctx); err == nil && !pending {
				settled = digest
			}
		}
		if pending {
			err = cmp.Or(worker.sources.Try(ctx, pool, func() error { return worker.advance(ctx, "") }), err)
		}
		if revisit {
			failed := worker.revisit(ctx, completedErasures, "")
			if failed == nil {
				revisited = time.Now()
			}
			err = cmp.Or(err, failed)
		}
		return e.wrapError(err)
	}
	service.Periodic{
		Every: 2 * time.Second, Logger: cmp.Or(logger, slog.Default()), Do: advance,
		Failed: "erasure: looking for erasures or advancing them failed", Recovered: "erasure: the worker has recovered", Reporter: reporter, Name: "erasure",
	}.Run(ctx)
	return nil
}

// step does the work of one phase, and moves erasures to the next.
type step struct {
	phase string
	ready string // SQL condition that an erasure e must meet
	do    func(ctx context.Context, tx pgx.Tx, subjects []string) error
}

// advance runs every step that is ready, for all unfinished erasures together. If awaited is not empty, it ignores the
// failures of other subjects.
func (e *Erasures) advance(ctx context.Context, awaited string) error {
	failed := cmp.Or(e.runSteps(ctx, awaited), e.rebuildIndexes(ctx, awaited))
	renewed, err := e.renewStatistics(ctx)
	if renewed && err == nil {
		err = e.runSteps(ctx, awaited)
	}
	return cmp.Or(failed, err)
}

func (e *Erasures) runSteps(ctx context.Context, awaited string) (failed error) {
	var more bool
	for _, s := range []step{
		{phaseTenant, "NOT EXISTS (" + tenantConsumersSQL + ")", e.removeBatch("copies", phaseStreams, &more)},
		{phaseStreams, "true", e.removeBatch("streams", phaseKeys, &more)},
		{phaseConsumers, "NOT EXISTS (" + awaitedConsumersSQL + ")", e.removeEvents},
		{phaseKeys, "true", e.awaitKeys},
		{phaseTransactions, "NOT EXISTS (" + awaitedSQL + ")", e.scan},
		{phaseViews, "", nil},
		{phaseCopies, "true", e.eraseCopies},
		{phaseProjections, finishableSQL, e.finish},
	} {
		var phases []string
		err := e.pool.QueryRow(ctx, e.sql("SELECT ARRAY(SELECT DISTINCT phase FROM {schema}.erasures WHERE completed_at IS NULL)")).Scan(&phases)
		if err != nil || len(phases) == 0 {
			return cmp.Or(failed, err)
		}
		if !slices.Contains(phases, s.phase) {
			continue
		} else if s.phase == phaseViews {
			failed = cmp.Or(failed, e.purgeViews(ctx, awaited))
			continue
		}
		for began, again := time.Now(), true; again; {
			a := attempt{step: s, awaited: awaited}
			more = false
			err := pgx.BeginTxFunc(ctx, e.pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) error { return e.runStep(ctx, tx, &a) })
			if !pgsql.IsContention(err) {
				failed = cmp.Or(failed, err, a.failed)
			}
			again = more && err == nil && time.Since(began) < batchTime
		}
	}
	return cmp.Or(failed, e.startRebuilds(ctx, awaited))
}

// lockStep reserves the named step for tx, unless another process is already running it.
func (e *Erasures) lockStep(ctx context.Context, tx pgx.Tx, name string) (locked bool, err error) {
	// The lock timeout is below the default deadlock timeout, so that in a deadlock the erasure fails instead of a
	// worker. The idle timeout frees the step if the connection of a caller of Forget goes silent.
	err = tx.QueryRow(ctx, `
SELECT pg_try_advisory_xact_lock(`+lockClass+`, $1), set_config('lock_timeout', '500ms', true),
       set_config('idle_in_transaction_session_timeout', '10s', true)`,
		int32(pgsql.LockKey(e.schema+"\x00"+name))).Scan(&locked, nil, nil)
	return locked && err == nil, err
}

// runStep runs a step for the erasures that are ready, unless another process is already running it.
func (e *Erasures) runStep(ctx context.Context, tx pgx.Tx, a *attempt) error {
	if locked, err := e.lockStep(ctx, tx, a.phase); !locked {
		return err
	}
	rows, _ := tx.Query(ctx, e.sql(openSQL+`
SELECT subject FROM {schema}.erasures e WHERE completed_at IS NULL AND phase = $1 AND `+a.ready+`
 ORDER BY number LIMIT $2 FOR UPDATE SKIP LOCKED`), a.phase, maxBatch)
	subjects, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil || len(subjects) == 0 {
		return err
	}
	return a.run(ctx, tx, subjects)
}

// attempt is one execution of a step.
type attempt struct {
	step
	awaited string // the subject that the caller waits for, or "" for all
	splits  int
	failed  error // the first failure that concerns awaited
}

// run runs the step in a savepoint. It splits a batch that fails, so that one failing erasure does not block the
// others.
func (a *attempt) run(ctx context.Context, tx pgx.Tx, subjects []string) error {
	err := pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return a.do(ctx, tx, subjects) })
	if err == nil || pgsql.IsTransient(err) || ctx.Err() != nil {
		return err
	}
	if len(subjects) == 1 || a.splits == maxSplits {
		if a.awaited == "" || slices.Contains(subjects, a.awaited) {
			a.failed = cmp.Or(a.failed, err)
		}
		return nil
	}
	a.splits++
	rand.Shuffle(len(subjects), func(i, j int) { subjects[i], subjects[j] = subjects[j], subjects[i] }) // so that the next attempt isolates different subjects
	first := len(subjects) / 2
	if i := slices.Index(subjects, a.awaited); i >= 0 {
		subjects[0], subjects[i], first = a.awaited, subjects[0], 1
	}
	if err := a.run(ctx, tx, subjects[:first]); err != nil {
		return err
	}
	return a.run(ctx, tx, subjects[first:])
}

// awaitKeys waits for cached keys to expire, then records the open transactions. It counts the lease from its first
// call, because the commit time of Start is unknown.
func (e *Erasures) awaitKeys(ctx context.Context, tx pgx.Tx, subjects []string) error {
	b := &pgx.Batch{}
	b.Queue(e.sql(`
UPDATE {schema}.erasures SET leases_end = statement_timestamp() + make_interval(secs => `+keyring.LeaseSQL+` / 1e9)
 WHERE subject = ANY ($1) AND leases_end IS NULL`), subjects)
	b.Queue(e.sql(openSQL+`
UPDATE {schema}.erasures SET phase = 'transactions', transactions = ARRAY(SELECT id FROM open_transactions)
 WHERE subject = ANY ($1) AND leases_end < statement_timestamp()`), subjects)
	return tx.SendBatch(ctx, b).Close()
}

// openSQL lists the other transactions of this database, including those that have not written yet. It uses only
// columns that every role can see. It excludes autovacuum, which has no user, and the steps of erasures, which decrypt
// nothing.
const openSQL = `
WITH open_transactions AS MATERIALIZED (
  SELECT l.pid, l.pid || ' ' || l.virtualxid AS id FROM pg_locks l JOIN pg_stat_activity a USING (pid)
   WHERE l.locktype = 'virtualxid' AND l.granted AND a.datname = current_database() AND a.usesysid IS NOT NULL AND l.pid <> pg_backend_pid()
     AND l.pid NOT IN (SELECT k.pid FROM pg_locks k WHERE k.locktype = 'advisory' AND k.classid = ` + lockClass + ` AND k.objsubid = 2 AND k.pid IS NOT NULL))`

// awaitedSQL lists the backends that erasure e waits for. The statement must begin with openSQL.
const awaitedSQL = `SELECT t.pid FROM open_transactions t WHERE t.id = ANY (e.transactions)`

func (e *Erasures) eraseCopies(ctx context.Context, tx pgx.Tx, subjects []string) error {
	if err := e.markDue(ctx, tx, subjects); err != nil {
		return err
	}
	if err := e.unlistTables(ctx, tx, subjects); err != nil {
		return err
	}
	return e.eraseAndSet(ctx, tx, subjects, "phase = 'projections'")
}

// eraseAndSet removes snapshots, error texts and deleted streams, then applies the SQL assignments to the subjects' erasures.
func (e *Erasures) eraseAndSet(ctx context.Context, tx pgx.Tx, subjects []string, assignments string) error {
	b := &pgx.Batch{}
	people, _, streams := splitDeletions(subjects)
	b.Queue(e.sql("SELECT {schema}.erase_all_copies($1)"), people)
	if len(streams) > 0 {
		b.Queue(e.sql("SELECT {schema}.delete_streams($1)"), streams)
	}
	b.Queue(e.setSQL(assignments), subjects)
	return tx.SendBatch(ctx, b).Close()
}

// setSQL applies SQL assignments to the erasures $1.
func (e *Erasures) setSQL(assignments string) string {
	return e.sql("UPDATE {schema}.erasures e SET " + assignments + " WHERE subject = ANY ($1)")
}

// startRebuilds rebuilds or empties the marked projections. If awaited is not empty, it ignores the errors of other
// subjects.
func (e *Erasures) startRebuilds(ctx context.Context, awaited string) error {
	rows, _ := pgsql.Maintenance(e.pool).Query(ctx, e.sql(`
SELECT subject FROM {schema}.erasures WHERE completed_at IS NULL AND phase = 'projections' ORDER BY subject <> $2, number LIMIT $1`), maxBatch, awaited)
	subjects, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil || len(subjects) == 0 {
		return err
	}
	switch err := versions.StartErasure(ctx, e.pool, e.schema, subjects, viewcheck.SubmitErasure); {
	case err == nil || awaited == "":
		return err
	case subjects[0] == awaited:
		return versions.StartErasure(ctx, e.pool, e.schema, subjects[:1], viewcheck.SubmitErasure)
	}
	return nil
}

// markDue marks all readers, which are the projections that read other projections, before their sources are clean.
// Their rebuilds still wait for the sources, but a single Migrate can create the tables for all of them.
func (e *Erasures) markDue(ctx context.Context, tx pgx.Tx, subjects []string) error {
	progress, err := versions.ListReaders(ctx, tx, e.schema, subjects)
	if err != nil {
		return err
	}
	for due, subjects := range groupBy(progress, func(r versions.Readers) []string { return r.Due }) {
		if err := versions.MarkReaders(ctx, tx, e.schema, subjects, strings.Fields(due)); err != nil {
			return err
		}
	}
	return nil
}

// groupBy groups subjects by the projections that names returns, joined with spaces. It omits subjects with an empty
// list.
func groupBy(progress []versions.Readers, names func(versions.Readers) []string) map[string][]string {
	subjects := map[string][]string{}
	for _, r := range progress {
		if key := strings.Join(names(r), " "); key != "" {
			subjects[key] = append(subjects[key], r.Subject)
		}
	}
	return subjects
}
