package commandhttp_test

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
)

// fakeQueue stores operations in memory. The test runs them by hand.
type fakeQueue struct {
	mu             sync.Mutex
	all            map[uuid.UUID]*queuedCommand
	byKey          map[string]uuid.UUID
	changed        chan struct{} // closed and replaced on every change
	err            error
	watchesStarted int
	watchesEnded   int
}

type queuedCommand struct {
	command bus.Command
	op      bus.Operation
}

func newFakeQueue() *fakeQueue {
	return &fakeQueue{all: make(map[uuid.UUID]*queuedCommand), byKey: make(map[string]uuid.UUID), changed: make(chan struct{})}
}

var _ bus.Operations = (*fakeQueue)(nil)

func (q *fakeQueue) Enqueue(_ context.Context, c bus.Command) (uuid.UUID, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.err != nil {
		return uuid.Nil, q.err
	}
	name := c.Scope + "\x00" + c.Key
	if id, known := q.byKey[name]; known {
		if string(q.all[id].command.Data) != string(c.Data) {
			return uuid.Nil, &eventstore.ReusedKeyError{Scope: c.Scope, Key: c.Key}
		}
		return id, nil
	}
	if c.Data == nil || c.Payload != nil {
		return uuid.Nil, errors.New("not prepared")
	}
	now := time.Now()
	c.ID = uuid.NewSHA1(uuid.NameSpaceOID, []byte(name)) // differs from the ID that the command arrived with
	q.byKey[name] = c.ID
	q.all[c.ID] = &queuedCommand{command: c, op: bus.Operation{
		ID: c.ID, Scope: c.Scope, Type: c.Type, State: bus.OperationAccepted, Revision: 1, AcceptedAt: now, ChangedAt: now, Deadline: c.Deadline,
	}}
	return c.ID, nil
}

func (q *fakeQueue) Operation(_ context.Context, scope string, id uuid.UUID) (bus.Operation, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	found, ok := q.all[id]
	if !ok || found.op.Scope != scope {
		return bus.Operation{}, &bus.NoOperationError{Scope: scope, ID: id}
	}
	return found.op, nil
}

func (q *fakeQueue) Watch(ctx context.Context, scope string, id uuid.UUID) iter.Seq2[bus.Operation, error] {
	return func(yield func(bus.Operation, error) bool) {
		q.increment(&q.watchesStarted)
		defer q.increment(&q.watchesEnded)
		for seen := int64(0); ; {
			q.mu.Lock()
			changed := q.changed
			q.mu.Unlock()
			op, err := q.Operation(ctx, scope, id)
			if err != nil {
				yield(op, err)
				return
			}
			if op.Revision > seen {
				seen = op.Revision
				if !yield(op, nil) || op.Finished() {
					return
				}
			}
			select {
			case <-changed:
			case <-ctx.Done():
				yield(bus.Operation{}, ctx.Err())
				return
			}
		}
	}
}

// watches returns how many calls of Watch have started and ended.
func (q *fakeQueue) watches() (began, ended int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.watchesStarted, q.watchesEnded
}

// increment increments a counter and wakes the waiters.
func (q *fakeQueue) increment(n *int) { q.change(func() { *n++ }) }

func (q *fakeQueue) change(f func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	f()
	close(q.changed)
	q.changed = make(chan struct{})
}

// waitUntil waits until cond returns true. It calls cond under the lock.
func (q *fakeQueue) waitUntil(ctx context.Context, cond func() bool) error {
	for {
		q.mu.Lock()
		done, changed := cond(), q.changed
		q.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// edit changes an operation.
func (q *fakeQueue) edit(id uuid.UUID, f func(*bus.Operation)) {
	q.change(func() {
		op := &q.all[id].op
		f(op)
		op.Revision++
		op.ChangedAt = time.Now()
	})
}

// run executes an operation as a dispatcher would.
func (q *fakeQueue) run(ctx context.Context, b *bus.Bus, id uuid.UUID) {
	q.mu.Lock()
	c := q.all[id].command
	q.mu.Unlock()
	q.edit(id, func(op *bus.Operation) { op.State, op.StartedAt = bus.OperationRunning, time.Now() })
	reply, err := b.Dispatch(ctx, c)
	q.edit(id, func(op *bus.Operation) {
		op.State, op.FinishedAt = bus.StateOf(reply, err), time.Now()
		op.Stream, op.Version, op.Token = reply.Stream, reply.Version, reply.Token
		if reply.Result != nil {
			op.Result, _ = json.Marshal(reply.Result)
			op.ContentType = "application/json"
		}
		var refused *aggregate.RefusedError
		switch {
		case errors.Is(err, aggregate.ErrVersion):
			op.Code = "version"
		case errors.As(err, &refused):
			op.Code, op.Reason = refused.Code, refused.Text
		case errors.Is(err, errFunds):
			op.Code, op.Reason = "funds", err.Error()
		case err != nil:
			op.Code, op.Reason = "attempts_exhausted", err.Error()
		}
	})
}
