package commands

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/ops/commandadmin"
	inventory "github.com/daybook-go/daybook/internal/pg/schema"
	"github.com/daybook-go/daybook/internal/worker/queue"
	"github.com/daybook-go/daybook/outbox/commands/internal/wire"
)

// CodeCancelled means that an operator cancelled the command before it took effect. Its state is failed.
const CodeCancelled = commandadmin.CodeCancelled

// keepFailed stores the failed commands among those that a commit finishes, so that operators can retry them.
func (p *commitPlan) keepFailed(ctx context.Context, tx pgx.Tx) error {
	var failures []commandadmin.Failure
	for _, e := range p.failed {
		if c, code := e.command, e.result.code; !e.fromSaga && code != CodeCancelled {
			failures = append(failures, commandadmin.Failure{
				Position: e.position(), Scope: e.scope(), Key: wire.KeyOf(c), Attempts: e.retry.failures, TookEffect: code == CodeKeyUnused,
			})
		}
	}
	if len(failures) == 0 {
		return nil
	}
	admin := commandadmin.Admin{DB: tx, Schema: p.schema}
	usable, err := inventory.KeepFailedCommands.Held(ctx, admin.DB, admin.Schema)
	if usable {
		return admin.Keep(ctx, failures)
	} else if err == nil {
		p.log.Warn("dispatcher: failed commands are not kept for operators, because the role lacks privileges: grant it those of `daybook grants`")
	}
	return err
}

// cleanFailed enforces the limits of the failed commands, and reports whether this role keeps any.
func (d *Dispatcher) cleanFailed(ctx context.Context) (keeps bool, err error) {
	admin := commandadmin.Admin{DB: d.db, Schema: d.schema}
	if usable, err := inventory.KeepFailedCommands.Held(ctx, admin.DB, admin.Schema); !usable {
		return false, err
	}
	dismissed, err := admin.Clean(ctx)
	if dismissed > 0 {
		d.log.Warn("dispatcher: dismissed the oldest failed commands, because too many are kept: retry or cancel the others", "dismissed", dismissed)
	}
	return true, err
}

// serveRequests applies the retries and cancellations that operators have asked for. A leader calls it before it reads
// any command, so a command that was cancelled while no dispatcher ran never starts.
func (l *leader) serveRequests() (err error) {
	ctx, cancel := l.latency.WithTimeout(l.held, settleTimeout)
	defer cancel()
	admin := commandadmin.Admin{DB: l.db, Schema: l.schema}
	if !l.servesRequests {
		if l.servesRequests, err = inventory.KeepFailedCommands.Held(ctx, admin.DB, admin.Schema); !l.servesRequests {
			return err
		}
	}
	requests, err := admin.Requests(ctx)
	if err != nil {
		l.servesRequests = false // the privileges may have been revoked
		return fmt.Errorf("commands: read the requests of operators: %w", err)
	}
	l.noteCancellations(requests)
	if len(requests) == 0 {
		return nil
	}
	var cancelled, retried, hurried []string
	var cancelledThrough, retriedThrough []int64
	for _, r := range requests {
		if r.Cancel {
			cancelled = append(cancelled, r.Command.String())
			cancelledThrough = append(cancelledThrough, r.Position)
		} else {
			retried = append(retried, r.Command.String())
			retriedThrough = append(retriedThrough, r.Position)
		}
	}
	if err := l.transact(ctx, l.db, func(b *pgx.Batch) {
		l.table.Lock(b, l.clock.inTable())
		l.table.Cancel(b, cancelled, cancelledThrough, queue.Arrivals{})
		l.table.Hurry(b, retried, retriedThrough, &hurried)
	}); err != nil {
		return fmt.Errorf("commands: apply the requests of operators: %w", err)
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

// noteCancellations marks the cancelled commands that are in memory, and remembers the others until they are read.
func (l *leader) noteCancellations(requests []commandadmin.Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.cancelled)
	for _, r := range requests {
		if r.Cancel {
			l.cancelled[r.Command] = max(l.cancelled[r.Command], r.Position)
		}
	}
	if len(l.cancelled) == 0 {
		return
	}
	for e := range l.entries {
		if l.isCancelled(e) {
			l.markCancelled(e)
		}
	}
}

// isCancelled reports whether an operator has asked to cancel e. The caller holds mu.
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
	case !s.ok || found.code == CodePanic:
		return d.finalize(ctx, e.command, result{
			state: bus.OperationFailed, code: CodeExhausted, reason: "an operator asked to cancel the command, but its idempotency key could not be checked",
		})
	case found.state == bus.OperationDone || found.stored && found.state == bus.OperationRefused:
		return found, nil
	}
	e.failureLogged = true // it is no failure to report
	return result{state: bus.OperationFailed, code: CodeCancelled, reason: "an operator cancelled the command", finalized: true}, nil
}
