package erasure

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/keyring"
	"github.com/daybook-go/daybook/internal/personal"
	"github.com/daybook-go/daybook/internal/pgsql"
	"github.com/daybook-go/daybook/internal/service"
	"github.com/daybook-go/daybook/internal/versions"
)

// The stored phases of an unfinished erasure, in order.
const (
	phaseKeys         = "keys"
	phaseTransactions = "transactions"
	phaseCopies       = "copies"
	phaseProjections  = "projections"
)

// Run continues unfinished erasures until ctx ends. Failures are logged to logger, by default [slog.Default], and retried.
// Any number of processes may run it. An App with workers and personal fields does.
func (e *Erasures) Run(ctx context.Context, logger *slog.Logger) error {
	if err := e.check(); err != nil {
		return e.explain(err)
	}
	service.Periodic{
		Every: 2 * time.Second, Logger: cmp.Or(logger, slog.Default()), Do: e.advanceAll,
		Failed: "erasure: an erasure cannot continue", Recovered: "erasure: erasures continue",
	}.Run(ctx)
	return nil
}

func (e *Erasures) advanceAll(ctx context.Context) (failed error) {
	for number, subject := int64(-1), ""; ; {
		err := e.pool.QueryRow(ctx, e.sql(`
SELECT number, subject FROM {schema}.erasures WHERE completed_at IS NULL AND (number, subject) > ($1, $2) ORDER BY 1, 2 LIMIT 1`),
			number, subject).Scan(&number, &subject)
		if errors.Is(err, pgx.ErrNoRows) {
			return failed
		} else if err != nil {
			return e.explain(err)
		}
		failed = cmp.Or(failed, e.advance(ctx, subject))
	}
}

// advance takes the steps of an erasure that need no waiting.
func (e *Erasures) advance(ctx context.Context, subject string) error {
	for previous := ""; ; {
		var phase string
		err := e.pool.QueryRow(ctx, e.sql("SELECT phase FROM {schema}.erasures WHERE subject = $1"), subject).Scan(&phase)
		if err != nil || phase == previous {
			return err
		}
		if previous = phase; phase == phaseProjections {
			if done, err := versions.StartErasure(ctx, e.pool, e.schema, subject); !done {
				return err
			}
		}
		err = e.transact(ctx, func(tx pgx.Tx) error { return e.step(ctx, tx, subject, phase) })
		if err != nil && !pgsql.IsContention(err) {
			return err
		}
	}
}

// step leaves a phase if it can, unless another process is doing so.
func (e *Erasures) step(ctx context.Context, tx pgx.Tx, subject, phase string) error {
	// The lock timeout is below the default deadlock timeout, so that the erasure gives way to workers.
	tag, err := tx.Exec(ctx, e.sql(`
SELECT set_config('lock_timeout', '500ms', true), set_config('statement_timeout', '0', true) FROM {schema}.erasures e
 WHERE subject = $1 AND phase = $2 AND (phase <> 'transactions' OR NOT EXISTS (`+awaitedSQL+`)) FOR UPDATE SKIP LOCKED`), subject, phase)
	if err != nil || tag.RowsAffected() == 0 {
		return err
	}
	b := &pgx.Batch{}
	switch phase {
	case phaseKeys: // the lease is counted from now, because the time at which Start committed is unknown
		b.Queue(e.sql(`UPDATE {schema}.erasures SET leases_end = clock_timestamp() + make_interval(secs => $2) WHERE subject = $1 AND leases_end IS NULL`),
			subject, keyring.Lease.Seconds())
		b.Queue(e.sql(`
UPDATE {schema}.erasures SET phase = 'transactions', transactions = ARRAY(SELECT id FROM (`+openSQL+`) t)
 WHERE subject = $1 AND leases_end < statement_timestamp()`), subject)
	case phaseTransactions:
		var types []string
		if err := tx.QueryRow(ctx, e.sql(scanSQL), subject, personal.Needle(subject)).Scan(&types); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, e.sql(unencryptedSQL), subject, types); err != nil {
			return err
		}
		return versions.MarkErasure(ctx, tx, e.schema, subject, types)
	case phaseCopies:
		b.Queue(e.sql("SELECT {schema}.erase_copies($1)"), subject)
		b.Queue(e.sql("UPDATE {schema}.erasures SET phase = 'projections' WHERE subject = $1"), subject)
	case phaseProjections: // until now, new errors could quote the rows of a projection
		b.Queue(e.sql("SELECT {schema}.erase_copies($1)"), subject)
		b.Queue(e.sql("UPDATE {schema}.erasures SET phase = 'done', streams = '{}', completed_at = clock_timestamp() WHERE subject = $1"), subject)
	}
	return tx.SendBatch(ctx, b).Close()
}

// openSQL lists the other transactions of this database, including those that have not written yet. It uses only
// columns that every role can see. Autovacuum has no user.
const openSQL = `
SELECT l.pid, l.pid || ' ' || l.virtualxid AS id FROM pg_locks l JOIN pg_stat_activity a USING (pid)
 WHERE l.locktype = 'virtualxid' AND l.granted AND a.datname = current_database() AND a.usesysid IS NOT NULL AND l.pid <> pg_backend_pid()`

// awaitedSQL lists the backends that erasure e waits for.
const awaitedSQL = `SELECT t.pid FROM (` + openSQL + `) t WHERE t.id = ANY (e.transactions)`

// scanSQL stores the streams in which a subject occurs, and returns the types of its events and messages.
const scanSQL = `
WITH found AS MATERIALIZED (SELECT stream_id, type, count(*) AS n FROM {schema}.events WHERE position($2::bytea IN data) > 0 GROUP BY 1, 2)
UPDATE {schema}.erasures
   SET phase = 'copies', transactions = '{}', streams = ARRAY(SELECT DISTINCT stream_id FROM found), events = (SELECT coalesce(sum(n), 0) FROM found)
 WHERE subject = $1
RETURNING ARRAY(SELECT type FROM found UNION SELECT type FROM {schema}.outbox WHERE position($2::bytea IN data) > 0)`

// unencryptedSQL counts the events of tagged types that are not envelopes. It looks in the streams that scanSQL found,
// and in those whose ID is the subject.
const unencryptedSQL = `
WITH tagged AS (
  SELECT substr(scope, length('aggregate ') + 1) AS category, jsonb_object_keys(record -> 'personal') AS type
    FROM {schema}.shapes WHERE scope LIKE 'aggregate %')
UPDATE {schema}.erasures r SET unencrypted = (
  SELECT count(*) FROM {schema}.events e
   WHERE e.stream_id = ANY (r.streams || ARRAY(SELECT category || '-' || r.subject FROM tagged))
     AND e.type = ANY ($2::text[] || ARRAY(SELECT type FROM tagged)) AND substr(e.data, 1, 7) <> decode('c1', 'hex') || 'DBPRIV'::bytea)
 WHERE subject = $1`
