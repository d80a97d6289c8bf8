package commands

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// Operation returns the current status of an operation. It returns a [*bus.NoOperationError] if the operation does not
// exist, was removed after Config.KeepOperations, or belongs to another scope. A command that the function [Enqueue]
// stored without a caller's key has no operation until it finishes or waits for a retry.
func (q *Queue) Operation(ctx context.Context, scope string, id uuid.UUID) (bus.Operation, error) {
	o, err := q.operation(ctx, scope, id)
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

// Watch yields the current status of an operation and then each change, and stops when the operation finishes. Rapid
// changes may be merged.
//
// Watch holds no connection. It reads the operation whenever a dispatcher in this process changes it, and otherwise
// polls: ten times a second just after a change, slowing to once a second.
//
// The sequence ends after an error. The error is that of ctx, a [*bus.NoOperationError] as for [Queue.Operation], or a
// database error. An unavailable database is retried for 30 s.
func (q *Queue) Watch(ctx context.Context, scope string, id uuid.UUID) iter.Seq2[bus.Operation, error] {
	return func(yield func(bus.Operation, error) bool) {
		watchers.watch(id)
		defer watchers.unwatch(id)
		seen, pause, lastSuccess := int64(0), minWatchPoll, time.Now()
		for {
			changed := watchers.nextChange(id)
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
	err := q.pool.QueryRow(ctx, q.findSQL, id.String(), scope).Scan(&o.Type, &o.State, &progress, &o.Note, &o.Code, &o.Reason, &o.ContentType, &o.Result,
		&stream, &o.Version, &token, &o.Revision, &o.AcceptedAt, &started, &o.ChangedAt, &finished, &deadline, &retryAt)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return o, &bus.NoOperationError{Scope: scope, ID: id}
	case err != nil:
		return o, err
	}
	if o.Result, err = revealResult(id, o.ContentType, o.Result); err != nil {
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
SELECT o.type, o.state, o.progress, o.note, o.code, o.reason, o.content_type, o.result, o.stream, o.version, o.token, o.revision,
       o.accepted_at, o.started_at, o.changed_at, o.finished_at, o.deadline, CASE WHEN o.finished_at IS NULL THEN o.retry_at END
  FROM {schema}.operations o WHERE o.id = $1::uuid AND o.scope = $2`

// watchers wakes the calls of Queue.Watch in this process when a dispatcher in this process changes an operation.
var watchers = watchRegistry{watched: map[uuid.UUID]*watchedOperation{}}

// watchRegistry has an entry for each operation that is being watched.
type watchRegistry struct {
	mu      sync.Mutex
	watched map[uuid.UUID]*watchedOperation
}

type watchedOperation struct {
	watchers int
	changed  chan struct{}
}

// watch registers a watcher of an operation. The caller must call unwatch.
func (r *watchRegistry) watch(id uuid.UUID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	op := r.watched[id]
	if op == nil {
		op = &watchedOperation{changed: make(chan struct{})}
		r.watched[id] = op
	}
	op.watchers++
}

func (r *watchRegistry) unwatch(id uuid.UUID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	op := r.watched[id]
	if op.watchers--; op.watchers == 0 {
		delete(r.watched, id)
	}
}

// nextChange returns a channel that is closed at the operation's next change. Call it before reading the operation, so
// that no change is missed.
func (r *watchRegistry) nextChange(id uuid.UUID) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.watched[id].changed
}

func (r *watchRegistry) notify(ids []uuid.UUID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range ids {
		if op := r.watched[id]; op != nil {
			close(op.changed)
			op.changed = make(chan struct{})
		}
	}
}
