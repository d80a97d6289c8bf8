package commands

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/ops/commandadmin"
	inventory "github.com/daybook-go/daybook/internal/pg/schema"
	"github.com/daybook-go/daybook/outbox/commands/internal/wire"
)

// CodeCancelled means that an operator cancelled the command before it took effect. Its state is failed.
const CodeCancelled = commandadmin.CodeCancelled

const (
	// requestPoll is how often the leader looks for operators' requests while it has unfinished commands.
	requestPoll = time.Second
	// maxCancelling limits the cancellations that start per poll, because they do not wait for a free worker.
	maxCancelling = 16
)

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

// pollRequests serves the requests, and looks for deleted tenants, once the leader has had unfinished commands for requestPoll.
func (l *leader) pollRequests() {
	l.mu.Lock()
	idle := l.queues.count+len(l.queues.shares.All) == 0 || l.stopping()
	l.mu.Unlock()
	switch {
	case idle:
		l.nextRequests = time.Time{}
	case l.nextRequests.IsZero():
		l.nextRequests = time.Now().Add(requestPoll)
	case time.Now().After(l.nextRequests):
		if err := l.serveRequests(); err != nil {
			l.log.Debug("dispatcher: serving requests failed; will retry", "error", err.Error())
		}
		if err := l.releaseDeleted(); err != nil {
			l.log.Debug("dispatcher: looking for deleted tenants failed; will retry", "error", err.Error())
		}
		l.nextRequests = time.Now().Add(requestPoll)
	}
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
	var idle []int64
	var due []commandadmin.Request
	l.mu.Lock()
	maps.DeleteFunc(l.cancelled, func(_ uuid.UUID, position int64) bool { return position <= l.term.Applied().Floor().Ordinal() })
	for _, r := range requests {
		if r.Cancel {
			if l.cancelled[r.Command] = r.Position; !l.inProgress(r) && len(idle) < maxCancelling && !slices.Contains(idle, r.Position) {
				idle = append(idle, r.Position)
			}
		}
		if l.endWait(r) && !r.Cancel {
			due = append(due, r)
		}
	}
	l.offered = slices.DeleteFunc(l.offered, func(e *entry) bool {
		withdraw := l.isCancelled(e) && e.offer.stored && !e.offer.claimed
		if withdraw {
			l.start(l.work, e, l.withdrawAndExecute, l.handleReturn)
		}
		return withdraw
	})
	l.schedule()
	l.mu.Unlock()
	for _, r := range due {
		if err := admin.MarkDue(ctx, r); err != nil {
			return err
		}
	}
	return l.cancelAhead(idle)
}

// inProgress reports whether a process may be running the command of r, or has just run it. The caller holds mu.
func (l *leader) inProgress(r commandadmin.Request) bool {
	return slices.Contains(l.adopted, r.Position) ||
		slices.ContainsFunc(slices.Concat(slices.Collect(maps.Keys(l.running)), l.offered, l.finished), func(e *entry) bool { return e.command.ID == r.Command })
}

// endWait makes the command of r due, and reports whether it has failed attempts. If it is running, its next wait is
// skipped. The caller holds mu.
func (l *leader) endWait(r commandadmin.Request) bool {
	for e := range l.queues.retrying {
		if e.command.ID == r.Command {
			if e.recheck = true; e.key.line != &l.queues.ready && l.queues.unlist(e.key) {
				l.queues.enqueue(e.key)
			}
			return true
		}
	}
	return false
}

// cancelAhead cancels commands without waiting for their turn. Their entries stay in the queues, where l.cancelled keeps
// them from running, and the results of those entries are dropped as duplicates.
func (l *leader) cancelAhead(positions []int64) error {
	if len(positions) == 0 {
		return nil
	}
	events, err := l.readCommands(l.work, byPositionSQL, positions)
	if err != nil {
		return err
	}
	copies, err := l.decodeEntries(l.work, events, math.MaxInt64)
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := 0; err == nil && i < len(copies); i++ {
		l.start(l.work, copies[i], l.cancel, func(*entry, error) {}) // after an error, the request is still waiting
	}
	return err
}

// isCancelled reports whether an operator has asked to cancel e. The caller holds mu.
func (l *leader) isCancelled(e *entry) bool { return e.position() <= l.cancelled[e.command.ID] }

// cancel settles a command without executing it. If the command has already taken effect, that is its result.
func (l *leader) cancel(ctx context.Context, e *entry) (result, error) {
	s, err := l.settle(ctx, e.command)
	switch found := s.result; {
	case err != nil:
		return result{}, err
	case !s.ok || found.code == CodePanic:
		return l.finalize(ctx, e.command, result{
			state: bus.OperationFailed, code: CodeExhausted, reason: "an operator asked to cancel the command, but its idempotency key could not be checked",
		})
	case found.state == bus.OperationDone || found.stored && found.state == bus.OperationRefused:
		return found, nil
	}
	e.failureLogged = true // it is no failure to report
	return result{state: bus.OperationFailed, code: CodeCancelled, reason: "an operator cancelled the command", finalized: true}, nil
}
