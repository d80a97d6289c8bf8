package dispatch

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/outbox/commands"
)

// keepFailed stores the failed commands among those that a commit finishes, so that operators can retry them.
func (p *commitPlan) keepFailed(ctx context.Context, tx pgx.Tx) error {
	var failures []commandadmin.Failure
	for _, e := range p.failed {
		if c, code := e.command, e.result.code; !e.fromSaga && code != commands.CodeCancelled {
			failures = append(failures, commandadmin.Failure{
				Position: e.position(), Scope: e.scope(), Key: wire.KeyOf(c), Attempts: e.retry.failures, TookEffect: code == commands.CodeKeyUnused,
			})
		}
	}
	if len(failures) == 0 {
		return nil
	}
	return commandadmin.Admin{DB: tx, Schema: p.schema}.Keep(ctx, failures)
}

// requestState is what the leader knows of the operators' requests. It holds no request, because there may be one for
// each command in the outbox.
type requestState struct {
	delivered int64 // the highest position that was read
	// No request had a later position than last at the time checkedAt.
	last      int64
	checkedAt time.Time
}

// serveRequests applies the operators' requests for the commands that have been read. Their commands were in memory, or
// on their way to the table, when the operator acted.
func (l *leader) serveRequests() error {
	ctx, cancel := l.latency.WithTimeout(l.held, settleTimeout)
	defer cancel()
	admin := commandadmin.Admin{DB: l.db, Schema: l.schema}
	l.mu.Lock()
	through := l.requests.delivered
	l.mu.Unlock()
	if err := admin.ServeRequests(ctx, through, func(page []commandadmin.Request) error { return l.applyRequests(ctx, admin, page) }); err != nil {
		return fmt.Errorf("commands: apply the requests of operators: %w", err)
	}
	return nil
}

func (l *leader) applyRequests(ctx context.Context, admin commandadmin.Admin, requests []commandadmin.Request) error {
	l.cancelInMemory(requests)
	var cancelled, retried, hurried []string
	var cancelledThrough, retriedThrough []int64
	for _, r := range requests {
		if r.Stored && r.Cancel {
			cancelled = append(cancelled, r.Command.String())
			cancelledThrough = append(cancelledThrough, r.Position)
		} else if r.Stored {
			retried = append(retried, r.Command.String())
			retriedThrough = append(retriedThrough, r.Position)
		}
	}
	if len(cancelled)+len(retried) == 0 {
		return nil
	}
	if err := l.transact(ctx, l.db, func(b *pgx.Batch) {
		l.table.Lock(b, l.clock.inTable())
		l.table.Cancel(b, cancelled, cancelledThrough, queue.Arrivals{})
		l.table.Hurry(b, retried, retriedThrough, &hurried)
	}); err != nil {
		return err
	}
	l.mu.Lock()
	l.surveySoon()
	l.mu.Unlock()
	for _, r := range requests {
		if !r.Cancel && slices.Contains(hurried, r.Command.String()) {
			if err := admin.MarkDue(ctx, r); err != nil {
				return err
			}
		}
	}
	return nil
}

func (l *leader) cancelInMemory(requests []commandadmin.Request) {
	through := map[uuid.UUID]int64{}
	for _, r := range requests {
		if r.Cancel {
			through[r.Command] = max(through[r.Command], r.Position)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for e := range l.entries {
		if e.position() <= through[e.command.ID] {
			l.markCancelled(e)
		}
	}
}

// findCancelled sets l.cancelled for a batch from the source, so that a command that was cancelled before it was read
// never starts. While there are no requests, it makes at most one query per pollEvery.
func (l *leader) findCancelled(entries []*entry) error {
	l.mu.Lock()
	known := l.requests
	l.cancelled = nil
	for _, e := range entries {
		l.requests.delivered = max(l.requests.delivered, e.position())
	}
	l.mu.Unlock()
	stale := time.Since(known.checkedAt) > pollEvery
	var ids []string
	for _, e := range entries {
		if stale || e.position() <= known.last || e.queuedAgain() {
			ids = append(ids, e.command.ID.String())
		}
	}
	if len(ids) == 0 {
		return nil
	}
	began := time.Now()
	cancelled, last, err := commandadmin.Admin{DB: l.db, Schema: l.schema}.Cancellations(l.work, ids)
	if err != nil {
		return fmt.Errorf("commands: read the requests of operators: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cancelled = cancelled
	l.requests.last = last
	if stale {
		l.requests.checkedAt = began
	}
	return nil
}

// isCancelled reports whether an operator has asked to cancel e, which was just read. The caller holds mu.
func (l *leader) isCancelled(e *entry) bool { return e.position() <= l.cancelled[e.command.ID] }

// markCancelled keeps a command in memory from starting. In the table, it does not wait for its turn. The caller holds mu.
func (s *scheduler) markCancelled(e *entry) {
	if e.cancelled || e.result != nil {
		return
	}
	if e.cancelled = true; e.chain != nil {
		s.evict(e.chain)
	}
}

// cancel settles a command without executing it. If the command has already taken effect, that is its result.
func (d *Dispatcher) cancel(ctx context.Context, e *entry) (result, error) {
	s, err := d.settle(ctx, e.command)
	switch found := s.result; {
	case err != nil:
		return result{}, err
	case !s.ok || found.code == commands.CodePanic:
		return d.finalize(ctx, e.command, result{
			state: bus.OperationFailed, code: commands.CodeExhausted, reason: "an operator asked to cancel the command, but its idempotency key could not be checked",
		})
	case found.state == bus.OperationDone || found.stored && found.state == bus.OperationRefused:
		return found, nil
	}
	e.failureLogged = true // it is no failure to report
	return result{state: bus.OperationFailed, code: commands.CodeCancelled, reason: "an operator cancelled the command", finalized: true}, nil
}
