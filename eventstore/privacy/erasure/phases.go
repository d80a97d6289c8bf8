package erasure

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// The stored phases of an unfinished erasure, in order.
const (
	phaseKeys         = "keys"
	phaseTransactions = "transactions"
	phaseCopies       = "copies"
	phaseProjections  = "projections"
)

const (
	// maxBatch is the number of erasures that take a step together.
	maxBatch = 10_000
	// maxSplits finds one broken erasure in a full batch, and bounds the work if all of them fail.
	maxSplits = 16
	// gatherTime is how long a scan waits at most for later erasures that could share it.
	gatherTime = 10 * time.Second
	// lockClass is the first key of the advisory lock that a step holds.
	lockClass = "1701994867"
)

// Run continues unfinished erasures until ctx ends. Failures are logged to logger, by default [slog.Default], and retried.
// Any number of processes may run it. An App with workers and personal fields does.
func (e *Erasures) Run(ctx context.Context, logger *slog.Logger) error {
	if err := e.check(); err != nil {
		return e.explain(err)
	}
	service.Periodic{
		Every: 2 * time.Second, Logger: cmp.Or(logger, slog.Default()), Do: func(ctx context.Context) error { return e.explain(e.advance(ctx, "")) },
		Failed: "erasure: an erasure cannot continue", Recovered: "erasure: erasures continue",
	}.Run(ctx)
	return nil
}

// step takes erasures out of one phase.
type step struct {
	phase string
	ready string // a condition on the erasure e
	do    func(ctx context.Context, tx pgx.Tx, subjects []string) error
}

// advance takes the steps that need no waiting, for all unfinished erasures together. If own is a subject, it does not
// return the failures of other subjects.
func (e *Erasures) advance(ctx context.Context, own string) (failed error) {
	for _, s := range []step{
		{phaseKeys, "true", e.awaitKeys},
		{phaseTransactions, "NOT EXISTS (" + awaitedSQL + ")", e.scan},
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
		}
		a := attempt{step: s, own: own}
		if err := e.transact(ctx, func(tx pgx.Tx) error { return e.take(ctx, tx, &a) }); !pgsql.IsContention(err) {
			failed = cmp.Or(failed, err, a.failed)
		}
	}
	return cmp.Or(failed, e.startRebuilds(ctx, own))
}

// take does a step for the erasures that are ready, unless another process is doing so.
func (e *Erasures) take(ctx context.Context, tx pgx.Tx, a *attempt) error {
	// The lock timeout is below the default deadlock timeout, so that the erasure gives way to workers.
	var locked bool
	err := tx.QueryRow(ctx, `
SELECT pg_try_advisory_xact_lock(`+lockClass+`, $1), set_config('lock_timeout', '500ms', true), set_config('statement_timeout', '0', true)`,
		int32(pgsql.LockKey(e.schema+"\x00"+a.phase))).Scan(&locked, nil, nil)
	if err != nil || !locked {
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
	own    string // the subject that the caller waits for, or "" for all
	splits int
	failed error // of own
}

// run does the step in a savepoint. It splits a batch that fails, so that one broken erasure holds up no other.
func (a *attempt) run(ctx context.Context, tx pgx.Tx, subjects []string) error {
	err := pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return a.do(ctx, tx, subjects) })
	if err == nil || pgsql.IsTransient(err) || ctx.Err() != nil {
		return err
	}
	if len(subjects) == 1 || a.splits == maxSplits {
		if a.own == "" || slices.Contains(subjects, a.own) {
			a.failed = cmp.Or(a.failed, err)
		}
		return nil
	}
	a.splits++
	rand.Shuffle(len(subjects), func(i, j int) { subjects[i], subjects[j] = subjects[j], subjects[i] }) // the next attempt reaches others
	first := len(subjects) / 2
	if i := slices.Index(subjects, a.own); i >= 0 {
		subjects[0], subjects[i], first = a.own, subjects[0], 1
	}
	if err := a.run(ctx, tx, subjects[:first]); err != nil {
		return err
	}
	return a.run(ctx, tx, subjects[first:])
}

// awaitKeys counts the lease of cached keys from now, because the time at which Start committed is unknown.
func (e *Erasures) awaitKeys(ctx context.Context, tx pgx.Tx, subjects []string) error {
	b := &pgx.Batch{}
	b.Queue(e.sql(`
UPDATE {schema}.erasures SET leases_end = statement_timestamp() + make_interval(secs => $2) WHERE subject = ANY ($1) AND leases_end IS NULL`),
		subjects, keyring.Lease.Seconds())
	b.Queue(e.sql(openSQL+`
UPDATE {schema}.erasures SET phase = 'transactions', transactions = ARRAY(SELECT id FROM open_transactions)
 WHERE subject = ANY ($1) AND leases_end < statement_timestamp()`), subjects)
	return tx.SendBatch(ctx, b).Close()
}

// openSQL lists the other transactions of this database, including those that have not written yet. It uses only
// columns that every role can see. Autovacuum has no user, and the steps of erasures decrypt nothing.
const openSQL = `
WITH open_transactions AS MATERIALIZED (
  SELECT l.pid, l.pid || ' ' || l.virtualxid AS id FROM pg_locks l JOIN pg_stat_activity a USING (pid)
   WHERE l.locktype = 'virtualxid' AND l.granted AND a.datname = current_database() AND a.usesysid IS NOT NULL AND l.pid <> pg_backend_pid()
     AND l.pid NOT IN (SELECT k.pid FROM pg_locks k WHERE k.locktype = 'advisory' AND k.classid = ` + lockClass + ` AND k.objsubid = 2 AND k.pid IS NOT NULL))`

// awaitedSQL lists the backends that erasure e waits for. It follows openSQL.
const awaitedSQL = `SELECT t.pid FROM open_transactions t WHERE t.id = ANY (e.transactions)`

func (e *Erasures) eraseCopies(ctx context.Context, tx pgx.Tx, subjects []string) error {
	if err := e.markDue(ctx, tx, subjects); err != nil {
		return err
	}
	return e.eraseAndSet(ctx, tx, subjects, "phase = 'projections'")
}

// eraseAndSet removes snapshots and error texts, and then assigns columns of the erasures.
func (e *Erasures) eraseAndSet(ctx context.Context, tx pgx.Tx, subjects []string, assignments string) error {
	granted, err := e.hasCurrentGrants(ctx, tx)
	if err != nil {
		return err
	}
	b := &pgx.Batch{}
	if granted {
		b.Queue(e.sql("SELECT {schema}.erase_all_copies($1)"), subjects)
	} else {
		b.Queue(e.sql("SELECT {schema}.erase_copies(s) FROM unnest($1::text[]) s"), subjects)
	}
	b.Queue(e.sql("UPDATE {schema}.erasures SET "+assignments+" WHERE subject = ANY ($1)"), subjects)
	return tx.SendBatch(ctx, b).Close()
}

// hasCurrentGrants is false for a role that got the grants of an earlier release after the last migration.
func (e *Erasures) hasCurrentGrants(ctx context.Context, tx pgx.Tx) (granted bool, err error) {
	err = tx.QueryRow(ctx, "SELECT has_column_privilege($1::text, 'readers', 'UPDATE') AND has_function_privilege($2::text, 'EXECUTE')",
		pgsql.Quote(e.schema, "erasures"), pgsql.Quote(e.schema, "erase_all_copies")+"(text[])").Scan(&granted)
	return granted, err
}
