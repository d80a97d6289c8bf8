package dispatch

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/dispatch/watch"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// Operation implements [commands.Queue.Operation].
func (q *Queue) Operation(ctx context.Context, scope string, id uuid.UUID) (bus.Operation, error) {
	call := q.beginCall(ctx, "operation")
	o, err := q.operation(ctx, scope, id)
	endCall(ctx, call, pgsql.MarkOwn(err))
	if errors.Is(err, bus.ErrNoOperation) {
		return bus.Operation{}, err // the error already names the operation
	}
	if err != nil {
		return bus.Operation{}, fmt.Errorf("commands: operation %s: %w", id, pgsql.MarkOwn(err))
	}
	return o, nil
}

const (
	minWatchPoll = 100 * time.Millisecond
	maxWatchPoll = time.Second
	// watchOutageTimeout is how long Watch waits for an unavailable database.
	watchOutageTimeout = 30 * time.Second
)

// Watch implements [commands.Queue.Watch].
func (q *Queue) Watch(ctx context.Context, scope string, id uuid.UUID) iter.Seq2[bus.Operation, error] {
	return func(yield func(bus.Operation, error) bool) {
		stored := uuid.UUID(tenancy.CommandID(tenancy.From(ctx), id)) // its ID if the store has tenants
		if !q.hasTenants.Load() {
			stored = id
		}
		watchers.Watch(stored)
		defer watchers.Unwatch(stored)
		seen, pause, lastSuccess := int64(0), minWatchPoll, time.Now()
		for {
			changed := watchers.NextChange(stored)
			o, err := q.Operation(ctx, scope, id)
			switch {
			case ctx.Err() != nil:
				yield(bus.Operation{}, ctx.Err())
				return
			case err != nil && (!consumer.IsOutage(err) || time.Since(lastSuccess) > watchOutageTimeout):
				yield(bus.Operation{}, err)
				return
			case err == nil && o.Revision != seen:
				if !yield(o, nil) || o.Finished() {
					return
				}
				seen, pause = o.Revision, minWatchPoll
			}
			if err == nil {
				lastSuccess = time.Now()
			}
			backoff.SleepOrWake(ctx, backoff.Jitter(pause), changed)
			pause = min(pause*3/2, maxWatchPoll)
		}
	}
}

func (q *Queue) operation(ctx context.Context, scope string, id uuid.UUID) (bus.Operation, error) {
	o := bus.Operation{ID: id, Scope: scope}
	var (
		progress                             float32
		stream, token                        string
		started, finished, deadline, retryAt pgtype.Timestamptz
	)
	var tenant string
	if q.hasTenants.Load() {
		tenant = tenancy.From(ctx)
		if _, err := q.tenants.Admit(ctx, tenantsql.Table{DB: q.pool, Schema: q.schema}, tenant); err != nil {
			return o, err
		}
	}
	var tenants bool
	stored := uuid.UUID(tenancy.CommandID(tenant, id))
	err := q.pool.QueryRow(ctx, q.findSQL, id.String(), tenancy.Scope(tenant, scope), stored.String()).Scan(&tenants, &o.ID, &o.Type, &o.State, &progress, &o.Note, &o.Code, &o.Reason, &o.ContentType, &o.Result,
		&stream, &o.Version, &token, &o.Revision, &o.AcceptedAt, &started, &o.ChangedAt, &finished, &deadline, &retryAt)
	if errors.Is(err, pgx.ErrNoRows) && tenant == "" {
		if modeErr := q.pool.QueryRow(ctx, q.secretSQL).Scan(nil, &tenants); modeErr != nil {
			return o, modeErr
		}
	}
	switch {
	case tenants && tenant == "":
		q.hasTenants.Store(true)
		return q.operation(ctx, scope, id)
	case errors.Is(err, pgx.ErrNoRows):
		return o, &bus.NoOperationError{Scope: scope, ID: id}
	case err != nil:
		return o, err
	}
	if o.Result, err = wire.RevealResult(o.ID, o.ContentType, o.Result); err != nil {
		return o, err
	}
	o.Progress = float64(progress)
	if stream != "" {
		if o.Stream, err = eventstore.ParseStreamID(stream); err != nil {
			return o, err
		}
	}
	if token != "" {
		if o.Token, err = eventstore.ParseToken(token); err != nil {
			return o, err
		}
	}
	o.AcceptedAt, o.ChangedAt = o.AcceptedAt.UTC(), o.ChangedAt.UTC()
	o.StartedAt, o.FinishedAt, o.Deadline, o.RetryAt = started.Time.UTC(), finished.Time.UTC(), deadline.Time.UTC(), retryAt.Time.UTC()
	return o, nil
}

const findSQL = `
SELECT ` + tenantsql.HasTenantsSQL + `, o.id::text, o.type, o.state, o.progress, o.note, o.code, o.reason, o.content_type, o.result, o.stream, o.version, o.token, o.revision,
       o.accepted_at, o.started_at, o.changed_at, o.finished_at, o.deadline, CASE WHEN o.finished_at IS NULL THEN o.retry_at END
  FROM {schema}.operations o WHERE o.id IN ($1::uuid, $3::uuid) AND o.scope = $2`

// watchers wakes the calls of Queue.Watch in this process when a dispatcher in this process changes an operation.
var watchers watch.Operations
