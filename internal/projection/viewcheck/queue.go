// Package viewcheck verifies, repairs and audits views, and rebuilds the rows of a stream or tenant. It is the only writer
// of the table projection_checks.
//
// Only the application has a view's folds, so an operator stores a request and a worker leases it. The worker folds the
// events that the view has applied, and compares the result with the view's rows or replaces them.
package viewcheck

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	leaseEnd   = "clock_timestamp() + interval '10 seconds'"
	renewEvery = 500 * time.Millisecond
	// maxAttempts keeps a check that crashes its worker from doing so for ever.
	maxAttempts = 5
)

// Request identifies a stored check.
type Request struct {
	store string
	id    uuid.UUID
}

// Submit requests a verification, or with a key its repair. It also deletes results older than 30 days.
func Submit(ctx context.Context, db pgsql.DB, ref registry.Ref, key *string) (Request, error) {
	r := Request{ref.Store, uuid.New()}
	_, err := pgsql.ReadCommitted(db).Exec(ctx, pgsql.Expand(`
WITH abandoned AS (DELETE FROM {schema}.projection_checks WHERE ended_at < clock_timestamp() - interval '30 days')
INSERT INTO {schema}.projection_checks (id, consumer, version, repair_key) VALUES ($1, $2, $3, $4)`, r.store), r.id.String(), ref.Name, ref.Version, key)
	return r, err
}

// Stored returns the request with this ID.
func Stored(store string, id uuid.UUID) Request { return Request{store, id} }

// ID identifies r for [Stored].
func (r Request) ID() uuid.UUID { return r.id }

// State is the progress of a request.
type State struct {
	Done, Total int64
	Report      *Report // nil until the check has succeeded
	Error       string
	// Attended is set if a worker runs this check, or another check that it may have to finish first.
	Attended bool
}

const attendedSQL = `EXISTS (SELECT FROM {schema}.projection_checks WHERE ended_at IS NULL AND expires_at > clock_timestamp())`

// State reads the progress of r.
func (r Request) State(ctx context.Context, db pgsql.DB) (s State, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`
SELECT done, total, report, coalesce(error, ''), `+attendedSQL+`
  FROM {schema}.projection_checks WHERE id = $1`, r.store), r.id.String()).Scan(&s.Done, &s.Total, &s.Report, &s.Error, &s.Attended)
	if errors.Is(err, pgx.ErrNoRows) {
		return State{Error: "the version was dropped meanwhile: try again"}, nil
	}
	return s, err
}

// Withdraw deletes r, even if ctx has ended. A worker that runs it stops.
func (r Request) Withdraw(ctx context.Context, db pgsql.DB) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	// If this fails, the check runs to its end and a later Submit deletes it.
	_, _ = pgsql.ReadCommitted(db).Exec(ctx, pgsql.Expand(`DELETE FROM {schema}.projection_checks WHERE id = $1`, r.store), r.id.String())
}

// check is one attempt at a request.
type check struct {
	Worker
	request     Request
	attempt     int     // the fencing token
	key         *string // for a rebuild, the name of the stream or tenant
	width       string  // the requested scope of a rebuild, or ""
	rebuilt     string  // the scope that was used
	done, total atomic.Int64
	advancedAt  atomic.Pointer[time.Time]
	backend     atomic.Int32 // the database process of the open transaction, or 0
}

// Serve runs one waiting verification or repair of the view, if there is one. A failure of the check itself goes to its
// requester. After a shutdown or an outage, the check starts again when its lease has expired.
func (w Worker) Serve(ctx context.Context) error { return w.serve(ctx, "scope = ''") }

// ServeRebuild is [Worker.Serve] for the rebuilds with a scope, so that an erasure need not wait for a verification. Those
// of one view run in turn, because an erasure would make the others start again.
func (w Worker) ServeRebuild(ctx context.Context) error {
	return w.serve(ctx, `scope <> '' AND NOT EXISTS (
SELECT FROM {schema}.projection_checks WHERE consumer = $1 AND version = $2 AND scope <> '' AND ended_at IS NULL AND expires_at > clock_timestamp())`)
}

func (w Worker) serve(ctx context.Context, condition string) error {
	c := &check{Worker: w, request: Request{store: w.Build.Store}}
	err := pgsql.ReadCommitted(w.Pool.Background).QueryRow(ctx, w.sql(`
UPDATE {schema}.projection_checks SET attempt = attempt + 1, done = 0, report = NULL, expires_at = `+leaseEnd+`
 WHERE id = (SELECT id FROM {schema}.projection_checks
              WHERE consumer = $1 AND version = $2 AND ended_at IS NULL AND expires_at < clock_timestamp() AND `+condition+`
              LIMIT 1 FOR UPDATE SKIP LOCKED)
RETURNING id::text, attempt, repair_key, scope`), w.Build.Name, w.Build.Version).Scan(&c.request.id, &c.attempt, &c.key, &c.width)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	} else if err != nil {
		return err
	}
	c.advance()
	leased, release := c.keepLease(ctx)
	defer release()
	report, err := c.run(leased)
	switch {
	case leased.Err() != nil:
		return nil
	case err == nil && c.width == versions.ErasureScope:
		c.request.Withdraw(ctx, c.Pool.Leases)
		return nil
	case err == nil && c.width != "":
		return c.update(ctx, "ended_at = clock_timestamp(), report = NULL, rebuilt = $3", c.rebuilt)
	case err == nil:
		return c.update(ctx, "ended_at = clock_timestamp(), done = $3, total = $3, report = $4::text::jsonb", c.total.Load(), report.json())
	case isOutage(err) && c.attempt < maxAttempts:
		return err
	}
	return c.update(ctx, "ended_at = clock_timestamp(), error = $3", safetext.Clean(safetext.Shorten(err.Error(), 2000)))
}

// foldError is a failure of the view's own code, which another attempt would repeat.
type foldError struct{ error }

func isOutage(err error) bool {
	if fold, ok := errors.AsType[foldError](err); ok {
		return errors.Is(fold.error, personal.ErrUnavailable)
	}
	return service.Unavailable(err)
}

func (c *check) run(ctx context.Context) (report Report, err error) {
	defer func() {
		if value := recover(); value != nil {
			err = foldError{fmt.Errorf("encoding or decoding a row panicked: %s", safetext.DescribePanic(value))}
		}
	}()
	switch {
	case c.attempt > maxAttempts:
		return report, fmt.Errorf("the check was interrupted %d times: see the workers' logs, then try again", maxAttempts)
	case c.width == versions.ErasureScope:
		return report, c.erase(ctx)
	case c.width != "":
		return report, c.rebuild(ctx)
	case c.key != nil:
		return report, c.repair(ctx)
	}
	return c.verify(ctx)
}

// keepLease renews the lease and stores the progress. The context ends when the request is withdrawn or taken over.
func (c *check) keepLease(parent context.Context) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancel(parent)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for backoff.Sleep(ctx, renewEvery) {
			if errors.Is(c.renew(parent), errLeaseLost) {
				cancel()
			}
		}
	}()
	return ctx, func() { cancel(); <-stopped }
}

var errLeaseLost = errors.New("the check was withdrawn or taken over")

func (c *check) update(ctx context.Context, assignments string, args ...any) error {
	sql := "UPDATE {schema}.projection_checks SET " + assignments + " WHERE id = $1 AND attempt = $2 AND ended_at IS NULL"
	tag, err := pgsql.ReadCommitted(c.Pool.Leases).Exec(ctx, pgsql.Expand(sql, c.request.store), append([]any{c.request.id.String(), c.attempt}, args...)...)
	if err == nil && tag.RowsAffected() == 0 {
		return errLeaseLost
	}
	return err
}

func (w Worker) sql(text string) string { return pgsql.Expand(text, w.Build.Store) }
