package runtime

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
)

// The run of a delayed command ends at the command's reply. That follows the command's events, and has a consumer of its
// own. A start event can therefore find a run that has done its work, and must not be dropped for it.

// findExecuted finds the start events that follow the execution of the delayed command which has their key.
func (p *eventPlan) findExecuted(ctx context.Context, tx pgx.Tx, events []routedEvent) (err error) {
	if p.newest.Kind() != "after" {
		return nil
	}
	var starts []store.NextStart
	for _, routed := range events {
		rt := routed.routeFor(p.newest)
		if rt == nil || !rt.starts {
			continue
		}
		last := p.latest[rt.startKey]
		if last == nil || last.freesKey() || last.machine == nil || p.safely(func() error { return p.restore(last) }) != nil {
			continue // the delivery reports a state that cannot be restored
		}
		for _, s := range last.state.Steps {
			starts = append(starts, store.NextStart{
				Run: last.ID, Event: routed.event, Command: flow.CommandID(last.state.Ref, s.Name, flow.Do, s.Intent),
				Scope: tenancy.Scope(last.Header.KeyTenant, actorOf(p.name)),
			})
		}
	}
	p.executed, err = p.Store.FollowExecution(ctx, tx, starts)
	return err
}

// freeKey lets the next run of a key start. The instance continues like a reopened one, because its handler may still fail.
func (t *txn) freeKey(inst *instance) {
	inst.Header.Reopened = true
	inst.state.Reopened = true
	t.changes.FreeKey(inst.ID)
}
