package consumer

import (
	"context"
	"errors"
	"sync"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/eventlog"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

// A tenant may do bulk work as many small appends in one transaction. The worker tries to apply that commit whole. If this
// is slow and another tenant has work, it rolls back and cuts the commit, so that the tenant can fall behind alone.

// largeCommit is the number of a tenant's events from which their commit yields to other tenants.
const largeCommit = 1000

var errYielded = errors.New("consumer: a large commit was rolled back, because it kept other tenants waiting")

// tenantOfLargeCommit returns the tenant whose commit makes the next transaction of a burst or a backlog large, or "".
func (l *batchLoop) tenantOfLargeCommit(batch Batch) string {
	if batch.outline == nil || len(batch.Events) < largeCommit || batch.backlog == nil && len(l.bursts.tenants) == 0 {
		return ""
	}
	if _, splits := batch.outline.commits.splitAt(batch.Events[0].Position.Ordinal()); !splits {
		return ""
	}
	counts := map[string]int{}
	for i := range batch.smallest() {
		tenant := tenancy.Of(&batch.Events[i].EventData)
		if counts[tenant]++; counts[tenant] == largeCommit {
			return tenant
		}
	}
	return ""
}

// applyOrYield is [batchLoop.applyAsBatch], except that a large commit can fail with errYielded.
func (l *batchLoop) applyOrYield(batch Batch, n int) outcome {
	tenant := l.tenantOfLargeCommit(batch)
	if tenant == "" {
		return l.applyAsBatch(l.work, batch, n)
	}
	neighbours := eventlog.NeighbourQuery{
		After: l.reached.Floor().Ordinal(), Except: []string{tenant, ""}, Types: l.filter.Types, FirstPartition: l.First, LastPartition: l.Last,
	}
	ctx, cancel := context.WithCancelCause(l.work)
	var watch sync.WaitGroup
	watch.Go(func() {
		if backoff.Sleep(ctx, l.Pool.Latency.Extend(slowAppend)) && awaitNeighbour(ctx, l.eventLog(), neighbours) {
			cancel(errYielded)
		}
	})
	o := l.applyAsBatch(ctx, batch, n)
	cancel(nil)
	watch.Wait()
	if o.err != nil && !lease.IsStop(o.err) && errors.Is(context.Cause(ctx), errYielded) {
		o.err = errYielded
	}
	return o
}

// awaitNeighbour returns true when the log has an event that q selects, and false when ctx ends. It outlasts errors,
// because the transaction beside it reports an outage.
func awaitNeighbour(ctx context.Context, log eventlog.Reader, q eventlog.NeighbourQuery) bool {
	for {
		found, through, _ := log.FindNeighbour(ctx, q)
		if found || !backoff.Sleep(ctx, backlogPoll) {
			return found
		}
		q.After = max(q.After, through)
	}
}

// afterYield cuts the commit with which a batch begins, and returns how many events to try next. A slice of a backlog ends
// instead, because its size was chosen for the whole commit.
func (l *batchLoop) afterYield(batch Batch) (int, error) {
	l.cut(batch.outline, batch.Events[0].Position.Ordinal(), cutForNeighbours)
	if batch.backlog != nil {
		return 0, errYielded
	}
	l.bursts.spent += l.Pool.Latency.Extend(slowAppend)
	return len(batch.Events), nil
}
