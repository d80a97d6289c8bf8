package runtime

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/saga/internal/store"
)

const (
	// MaxInputs limits the buffered inputs of one transaction, and the instances of one poll.
	MaxInputs = 200
	// maxActions limits the plan items between two polls.
	maxActions = 100
	// overdueAfter is how long a due timer may wait before health reports it.
	overdueAfter = 30 * time.Second
)

// poller processes buffered inputs and operator actions. Every process runs one for each saga.
type poller struct {
	*Saga
	wake     chan struct{}
	failures map[store.ID]inputFailure
	guard    service.Guard[string]

	mu         sync.Mutex
	status     store.Status
	unreadable int       // the number of instances with buffered inputs whose state this process cannot read
	err        error     // the error of the last poll
	since      time.Time // when polls last started failing or recovered
}

func (p *poller) wakeUp() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// run polls every Config.Poll, and when woken, until ctx ends.
func (p *poller) run(ctx context.Context) {
	for {
		more, err := p.poll(ctx)
		if ctx.Err() != nil {
			return
		}
		p.recordResult(err)
		if !more || err != nil {
			backoff.SleepOrWake(ctx, p.cfg.Poll, p.wake)
		}
	}
}

// recordResult stores the result of a poll for the health report, and logs when polling fails or recovers.
func (p *poller) recordResult(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if (err == nil) != (p.err == nil) {
		p.since = time.Now()
		if err != nil {
			p.log.Warn("saga manager: polling failed", "error", err.Error())
		} else {
			p.log.Info("saga manager: polling recovered")
		}
	}
	p.err, p.unreadable = err, 0
	for _, f := range p.failures {
		if f.stateUnreadable {
			p.unreadable++
		}
	}
}

// poll does a limited amount of work and reports whether there may be more.
func (p *poller) poll(ctx context.Context) (more bool, err error) {
	limit := MaxInputs + len(p.failures) // failing instances must not hide the others
	status, err := p.Store.Poll(ctx, p.pool.Load().Background, slices.Collect(maps.Keys(p.machines)), limit, overdueAfter)
	if err != nil {
		return false, err
	}
	p.mu.Lock()
	p.status = status
	p.mu.Unlock()
	if len(status.Buffered) < limit { // the list is complete
		maps.DeleteFunc(p.failures, func(id store.ID, _ inputFailure) bool { return !slices.Contains(status.Buffered, id) })
	}
	var rejected error // the database rejected one instance's writes; the other instances continue
	for _, id := range status.Buffered {
		drained, err := p.drain(ctx, id)
		if _, server := errors.AsType[*pgconn.PgError](err); err != nil && (!server || databaseBusy(err)) {
			return false, err
		}
		more, rejected = more || drained, cmp.Or(rejected, err)
	}
	due := status.PlanDue
	for n := 0; due && err == nil && n < maxActions; n++ {
		due, err = p.executeNext(ctx, nil, nil)
	}
	return more || due, errors.Join(rejected, err)
}

// transact calls [txn.run] with a timeout of Config.Timeout. If a definition ignores the timeout, its connection is
// closed, and transact waits for it until ctx ends. After that, f may still be running, so the caller must not read the
// data that f writes.
func (p *poller) transact(ctx context.Context, t *txn, first *pgx.Batch, f txFunc) error {
	result := make(chan error, 1)
	err := p.guard.Call(ctx, p.name, p.cfg.Timeout, func(ctx context.Context) error {
		defer close(result)
		err := t.run(ctx, first, f)
		result <- err
		return err
	})
	if errors.Is(err, service.ErrAbandoned) {
		select {
		case late := <-result:
			return cmp.Or(late, err)
		case <-ctx.Done():
		}
	}
	return err
}
