// Package erasure forgets data subjects. It needs a database connection, but neither keys nor definitions.
//
//	status, err := erasure.New(pool, "").Forget(ctx, erasure.Request{Subject: "42", Actor: "support", Reason: "ticket 7"})
//
// An erasure destroys the subject's key, which makes its tagged fields unreadable in events, commands, saga state, dead
// letters and the outbox. It then waits for cached keys to expire and for open transactions to end, deletes snapshots,
// redacts stored error texts, and has the affected projections rebuilt or their OnForget called. Erasures that are
// pending together share one scan of the log and one rebuild.
//
// Every step is stored, so any process can continue after a crash: see [Erasures.Run].
//
// The [Status] of a completed erasure names the values that remain and the places that it could not check. Backups, logs,
// untagged fields and the subject's ID are never erased.
package erasure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/sentinel"
)

// ErrPending matches the error of an erasure whose key is destroyed, but whose values may still have copies.
var ErrPending = sentinel.ErrErasurePending

// Request is the audit record of an erasure. It is kept for ever, so it must not contain personal data.
type Request struct {
	// Subject is the text of the field tagged privacy:"subject".
	Subject string `json:"subject"`
	// Actor and Reason say who asked and why. Both are required.
	Actor  string `json:"actor"`
	Reason string `json:"reason"`
	// RequestedAt defaults to the database's current time.
	RequestedAt time.Time `json:"requested_at"`
}

func (r Request) validate() error {
	const check = bulk.Validator("request")
	return cmp.Or(
		check.Required("Subject", r.Subject, 2000, `pass the value of the field tagged privacy:"subject"`),
		check.Required("Actor", strings.TrimSpace(r.Actor), 1000, "name the person or program that asks"),
		check.Required("Reason", strings.TrimSpace(r.Reason), 10_000, "give a reference such as a ticket number"))
}

// Erasures starts and tracks the erasures of one store. It is safe for concurrent use.
type Erasures struct {
	pool   *pgxpool.Pool
	schema string
}

// New returns the erasures of the store in schema, by default "daybook". It does not connect.
func New(pool *pgxpool.Pool, schema string) *Erasures {
	return &Erasures{pool: pool, schema: cmp.Or(schema, pgsql.DefaultSchema)}
}

// Start destroys the subject's key and records the request. This cannot be undone: the subject never gets another key,
// even if it had none. [Erasures.Forget] or [Erasures.Run] does the remaining work.
//
// A repeated request keeps the first audit record. It starts the work again if the erasure is outdated: an earlier release
// has completed it, or the personal tags have changed since.
func (e *Erasures) Start(ctx context.Context, r Request) error {
	return e.explain(e.transact(ctx, func(tx pgx.Tx) error {
		_, err := e.record(ctx, tx, r)
		return err
	}))
}

func (e *Erasures) record(ctx context.Context, tx pgx.Tx, r Request) (added bool, err error) {
	if err := r.validate(); err != nil {
		return false, err
	}
	number, err := keyring.Destroy(ctx, tx, e.schema, r.Subject)
	if err != nil {
		return false, err
	}
	tag, err := tx.Exec(ctx, e.sql(`
INSERT INTO {schema}.erasures (subject, number, actor, reason, requested_at)
VALUES ($1, $2, $3, $4, CASE WHEN $5 THEN clock_timestamp() ELSE $6 END) ON CONFLICT DO NOTHING`),
		r.Subject, number, r.Actor, r.Reason, r.RequestedAt.IsZero(), r.RequestedAt)
	if err != nil || tag.RowsAffected() > 0 {
		return err == nil, err
	}
	return false, e.reopen(ctx, tx, r.Subject)
}

// stallTimeout is how long Forget waits for an open transaction, a missing worker or a failing callback.
const stallTimeout = 30 * time.Second

// Forget starts or resumes an erasure and returns nil once it is complete. That takes a few seconds, plus the time that
// the application's workers need to rebuild the affected views. Do not call it from a handler or inside a transaction.
//
// Check Status.NotErased and Status.Unchecked even then: they name the copies that no waiting removes.
//
// The error matches [ErrPending] if ctx ends, if the rest needs an operator, or if nothing could work on it for 30 seconds.
// Status.Pending then says what is left.
func (e *Erasures) Forget(ctx context.Context, r Request) (Status, error) {
	if err := e.Start(ctx, r); err != nil {
		return Status{}, err
	}
	status, attendedAt := Status{Request: r}, time.Now()
	for poll := (backoff.Exponential{Min: 20 * time.Millisecond, Max: 250 * time.Millisecond}); ; poll.Sleep(ctx) {
		err := e.advance(ctx, r.Subject)
		now, readErr := e.status(ctx, r.Subject)
		if readErr == nil {
			status = now
		}
		if status.outlook == working {
			attendedAt = time.Now()
		}
		if status.Complete() {
			return status, nil
		}
		if err = cmp.Or(ctx.Err(), err, readErr); err != nil || status.outlook == blocked || time.Since(attendedAt) > stallTimeout {
			return status, errors.Join(fmt.Errorf("erasure: subject %q: %w: %s", r.Subject, ErrPending, strings.Join(status.Pending, "; ")), err)
		}
	}
}

func (e *Erasures) sql(text string) string { return pgsql.Expand(text, e.schema) }

func (e *Erasures) check() error {
	if e.pool == nil {
		return errors.New("pool is nil: pass the store's pool to New")
	}
	return pgsql.CheckSchema(e.schema)
}

func (e *Erasures) transact(ctx context.Context, f func(pgx.Tx) error) error {
	if err := e.check(); err != nil {
		return err
	}
	return pgx.BeginTxFunc(ctx, e.pool, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, f)
}

func (e *Erasures) explain(err error) error {
	switch {
	case err == nil:
		return nil
	case pgsql.IsMissing(err), pgsql.Is(err, "42703"): // undefined column
		return fmt.Errorf("erasure: schema %q has no store, or an outdated one: run `daybook migrate`: %w", e.schema, err)
	}
	return fmt.Errorf("erasure: %w", err)
}
