package runtime

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
)

// reactorCommandRefused handles the reply to a reactor's refused command, unless the refusal is declared as normal. At first
// it returns an error, which makes the reply a dead letter. A redrive sends the command again. It keeps its ID if its
// handler may have passed that to a provider with success, and otherwise gets a new one, because a refusal is stored.
func (t *txn) reactorCommandRefused(ctx context.Context, tx pgx.Tx, o store.Origin, r flow.Reply, e *eventstore.RecordedEvent) error {
	if t.versions[len(t.versions)-1].IgnoresRefusalOf(o.Step) {
		return nil
	}
	redriven, err := t.Store.ReplyRedriven(ctx, tx, e)
	if err != nil {
		return err
	}
	event := tenancy.Trim(e.Metadata.Tenant, o.From.Key)
	if !redriven {
		return failedCommandError{fmt.Errorf("saga: reactor %q: command %s to %q for event %s was refused (%s): %s; %s",
			t.name, o.Type, o.Target, event, r.Code, r.Reason, flow.RefusalRemedy)}
	}
	c := flow.Command{ID: o.ID, Direction: flow.Do, Intent: o.Intent}
	if err := t.Store.Reload(ctx, tx, &c); err != nil {
		return err
	}
	if r.Effect.NeedsUndo() {
		c.Again, c.Rerun = true, true
	} else {
		c.ID = flow.ReactorCommandID(t.name, o.ID, 0)
	}
	meta := eventstore.Metadata{Tenant: e.Metadata.Tenant, CorrelationID: e.Metadata.CorrelationID, CausationID: event, Actor: actorOf(t.name)}
	t.sends = append(t.sends, store.Command{Command: c, From: o.From, Metadata: meta})
	return nil
}
