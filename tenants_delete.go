package daybook

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ctxvalue/joined"
)

// Delete removes all data of a suspended tenant, including its keys, queued commands, dead letters and unfinished sagas.
// It cannot be undone. Only the name remains, with the actor and the reason, and it is never used again.
//
// The tenant's rows are deleted from read models that have a tenant column. Other read models are rebuilt without its
// events, so totals across tenants change.
//
// Delete waits, resumes and reports remaining copies as [App.Forget] does. Do not call it from a handler.
func (t Tenants) Delete(ctx context.Context, name, actor, reason string) (erasure.Status, error) {
	if joined.Active(ctx) {
		return erasure.Status{}, fmt.Errorf("daybook: delete tenant %q: a deletion cannot join a transaction: call Delete after the commit", name)
	}
	status, err := t.app.Erasures().Forget(ctx, erasure.Request{Tenant: name, DeleteTenant: true, Actor: actor, Reason: reason})
	if err != nil {
		return status, err
	}
	if cfg := &t.app.cfg; cfg.cluster != nil {
		for _, place := range cfg.cluster.FinishDeletion(ctx, name, cfg.shard) {
			status.Unchecked = append(status.Unchecked, place)
			cfg.Logger.Warn("copies of a deleted tenant may remain", "tenant", name, "place", place)
		}
	}
	return status, t.app.reportRemains(status, fmt.Sprintf("tenant %q is deleted", name))
}
