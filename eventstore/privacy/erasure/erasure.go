// Package erasure erases the personal data of a subject. Call App.Forget, which returns a [Status]:
//
//	status, err := app.Forget(ctx, "42", "support", "ticket 7")
//
// App.Erasures returns the API that starts, awaits, lists, exports and imports erasures.
//
// An erasure destroys the subject's key, which makes its tagged fields unreadable in events, commands, saga state, dead
// letters and the outbox. It then waits for cached keys to expire and for open transactions to end. Finally it deletes
// snapshots, redacts stored error texts, rebuilds the affected projections or calls their OnForget, and renews the
// planner's statistics. Erasures that are pending together share one search of their tenant, or of a store without
// tenants, and one rebuild.
//
// A request with a Stream deletes that stream instead; see App.DeleteStream. It closes the stream, waits for the
// consumers that still need its events, removes the events and their copies, and rebuilds the affected projections.
//
// A request with DeleteTenant does the same for all streams of a tenant, in batches, and removes its other data too.
//
// Every step is stored, so any process with workers can continue after a crash.
//
// The [Status] of a completed erasure names the values that remain and the places that it could not check. Backups,
// logs, untagged fields and the subject's ID are never erased.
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

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/diagnostic"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// ErrPending means that the subject's key is destroyed or the stream is closed, but copies of the data may still exist.
var ErrPending = sentinel.ErrErasurePending

// Request is the audit record of an erasure. It is stored permanently, so it must not contain personal data.
type Request struct {
	// Tenant is the tenant of the subject or stream. A store with tenants requires it with a Subject.
	Tenant string `json:"tenant,omitempty"`
	// Subject is the text of the field tagged privacy:"subject".
	Subject string `json:"subject,omitempty"`
	// Stream is the ID of a stream to delete, such as "order-812", or "order-acme/812" with tenants. Set either Subject or Stream.
	Stream string `json:"stream,omitempty"`
	// DeleteTenant deletes all data of Tenant, in place of a Subject or Stream; see daybook.Tenants.Delete.
	DeleteTenant bool `json:"delete_tenant,omitempty"`
	// Moved removes the data that Tenant has left in this store after a move. The tenant can return later.
	Moved bool `json:"moved,omitempty"`
	// Actor is the person or program that requested the erasure, and Reason explains why. Both are required.
	Actor  string `json:"actor"`
	Reason string `json:"reason"`
	// RequestedAt defaults to the database's current time.
	RequestedAt time.Time `json:"requested_at"`
}

// key returns the subject under which the erasure is stored.
func (r Request) key() string {
	switch {
	case r.Moved:
		return control.DeletionPrefix + control.MovedTenant + r.Tenant
	case r.DeleteTenant:
		return control.DeletionPrefix + control.DeletedTenant + r.Tenant
	case r.Stream != "":
		return control.DeletionPrefix + r.Stream
	}
	return tenancy.Prefix(r.Tenant, r.Subject)
}

func (r Request) validate() error {
	const check = bulk.Validator("request")
	err := check.Required("Subject", r.Subject, 2000, `pass the value of the field tagged privacy:"subject"`)
	if r.Stream != "" {
		var stream eventstore.StreamID
		if stream, err = eventstore.ParseStreamID(r.Stream); stream.Category == control.Category || stream.Category == control.TombstoneCategory {
			err = &eventstore.InvalidError{Field: "Stream", Value: r.Stream, Reason: "belongs to Daybook", Remedy: "delete only the application's streams"}
		}
	}
	if r.Stream != "" && r.Subject != "" || strings.HasPrefix(r.Subject, control.DeletionPrefix) {
		err = &eventstore.InvalidError{Field: "Subject", Value: r.Subject, Reason: "is part of a deletion", Remedy: "set either Subject or Stream"}
	}
	if r.removesTenant() {
		if err = tenancy.CheckName(r.Tenant); r.Subject+r.Stream != "" {
			err = &eventstore.InvalidError{Field: "Tenant", Value: r.Tenant, Reason: "is removed as a whole", Remedy: "leave Subject and Stream empty"}
		}
	}
	return cmp.Or(err,
		check.Required("Actor", strings.TrimSpace(r.Actor), 1000, "name the person or program that asks"),
		check.Required("Reason", strings.TrimSpace(r.Reason), 10_000, "give a reference such as a ticket number"))
}

// Erasures starts and tracks the erasures of one store. It is safe for concurrent use.
type Erasures struct {
	//lint:ignore U1000 inner.Of reads it.
	internalsPart

	pool    *pgxpool.Pool
	schema  string
	sources *diagnostic.Sources
}

// internals has the methods that App and the tools need beyond those of applications.
type internals struct{ erasures *Erasures }

type internalsPart = inner.Part[internals]

// Init binds e, which has this part, to the store in schema, by default "daybook". It does not connect.
func (in *internals) Init(e *Erasures, pool *pgxpool.Pool, schema string) {
	in.erasures = e
	e.pool, e.schema, e.sources = pool, cmp.Or(schema, pgsql.DefaultSchema), new(diagnostic.Sources)
}

// Start destroys the subject's key and records the request. This cannot be undone: the subject never gets another key,
// even if it had none. [Erasures.Await] or the App's workers do the remaining work. Start refuses a subject without data
// if another spelling of it has some, such as a UUID in lower case.
//
// With Request.Stream, it closes that stream for good. The error matches [eventstore.ErrStreamNotFound] if the stream has
// never had an event. It refuses a stream that an unfinished saga instance uses.
//
// A repeated request keeps the first audit record. It restarts the erasure if that is outdated, which means that an
// earlier release completed it or that the personal tags have changed since.
func (e *Erasures) Start(ctx context.Context, r Request) error {
	return e.wrapError(e.request(ctx, func(tx pgx.Tx) error {
		_, err := e.record(ctx, tx, r, false)
		return err
	}))
}

func (e *Erasures) record(ctx context.Context, tx pgx.Tx, r Request, reapplied bool) (added bool, err error) {
	if err := r.validate(); err != nil {
		return false, err
	}
	if r.removesTenant() {
		return e.recordRemoval(ctx, tx, r, reapplied)
	}
	if skip, err := e.admit(ctx, tx, r, reapplied); skip || err != nil {
		return false, err
	}
	if r.Stream != "" {
		return e.recordDeletion(ctx, tx, r, reapplied)
	}
	if !reapplied {
		if err := e.checkSpelling(ctx, tx, r); err != nil {
			return false, err
		}
	}
	number, err := keyring.Destroy(ctx, tx, e.schema, r.key())
	if err != nil {
		return false, err
	}
	tag, err := tx.Exec(ctx, e.sql(`
INSERT INTO {schema}.erasures (subject, number, actor, reason, requested_at)
VALUES ($1, $2, $3, $4, CASE WHEN $5 THEN clock_timestamp() ELSE $6 END) ON CONFLICT DO NOTHING`),
		r.key(), number, r.Actor, r.Reason, r.RequestedAt.IsZero(), r.RequestedAt)
	if err != nil || tag.RowsAffected() > 0 {
		return err == nil, err
	}
	return false, e.reopen(ctx, tx, completedErasure, r.key())
}

// stallTimeout is how long Await waits for an open transaction, a missing worker or a failing callback.
const stallTimeout = 30 * time.Second

// Await starts or resumes an erasure and returns nil once nothing is pending. That takes a few seconds, plus the time that
// the application's workers need to rebuild the affected views. Do not call it from a handler or inside a transaction.
// The caller must judge Status.Findings, which lists the copies that the erasure cannot remove.
//
// The error matches [ErrPending] if ctx ends, if an operator must act, or if the erasure is stalled for 30 seconds.
// Status.Pending then lists the remaining work.
func (e *Erasures) Await(ctx context.Context, r Request) (Status, error) {
	if err := e.Start(ctx, r); err != nil {
		return Status{}, err
	}
	status, progressAt := Status{Request: r}, time.Now()
	for poll := (backoff.Exponential{Min: 20 * time.Millisecond, Max: 250 * time.Millisecond}); ; poll.Sleep(ctx) {
		err := e.sources.Try(ctx, e.pool, func() error { return e.advance(ctx, r.key()) })
		now, readErr := e.status(ctx, r.key())
		if readErr == nil {
			status = now
		}
		if status.outdated { // the tags have changed since Start
			err = cmp.Or(err, e.Start(ctx, r))
		}
		if status.outlook == working {
			progressAt = time.Now()
		}
		if status.Complete() {
			status, err = e.confirm(ctx, status)
			return status, e.wrapError(err)
		}
		if err = cmp.Or(ctx.Err(), err, readErr); err != nil || status.outlook == blocked || time.Since(progressAt) > stallTimeout {
			format, name := "erasure: subject %q: %w: %s", r.key()
			if r.Stream != "" { // the text of ErrPending speaks of a key, so it is left out
				format, name = "erasure: stream %q is closed, but its deletion is not complete%.0w: %s", r.Stream
			} else if r.removesTenant() {
				format, name = "erasure: tenant %q is closed, but its data is not removed yet%.0w: %s", r.Tenant
			}
			return status, errors.Join(fmt.Errorf(format, name, ErrPending, strings.Join(status.Pending, "; ")), err)
		}
	}
}

// confirm renews any statistics that a completed erasure has left, and returns its final status.
func (e *Erasures) confirm(ctx context.Context, status Status) (Status, error) {
	if err := e.revisit(ctx, completedErasure, status.key()); err != nil {
		return status, err
	}
	now, err := e.status(ctx, status.key()) // even if nothing was left to do, because a worker may have just done it
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return status, err
	}
	if now.Complete() { // otherwise it has since been reopened, or removed with its tenant
		status = now
	}
	return status, pgsql.AwaitStandbys(ctx, e.pool) // the steps' commits are visible, but the standbys may lack them
}

func (e *Erasures) sql(text string) string { return pgsql.Expand(e.sources.Adapt(text), e.schema) }

func (e *Erasures) check() error {
	if e.pool == nil {
		return errors.New("pool is nil: pass the store's pool to daybook.New, and use App.Erasures")
	}
	return pgsql.CheckSchema(e.schema)
}

// request runs a transaction that records requests. It returns nil only if a failover cannot lose them.
func (e *Erasures) request(ctx context.Context, f func(pgx.Tx) error) error {
	if err := e.check(); err != nil {
		return err
	}
	return pgsql.Transact(ctx, e.pool, pgsql.MaintenanceTx(), f)
}

func (e *Erasures) wrapError(err error) error {
	switch {
	case err == nil:
		return nil
	case pgsql.IsMissing(err), pgsql.Is(err, pgsql.UndefinedColumn, "42883"): // undefined function
		return fmt.Errorf("erasure: schema %q has no store, or an outdated one: run `daybook migrate`: %w", e.schema, err)
	case pgsql.Is(err, tenantsql.RefusedCode):
		return fmt.Errorf("erasure: %w after the move, or cancel that with `daybook tenant move TENANT --cancel`", tenantsql.Explain(err))
	}
	return fmt.Errorf("erasure: %w", err)
}
