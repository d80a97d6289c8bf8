package inboxworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/copies"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/projection/handlertx"
	"github.com/daybook-go/daybook/internal/store/callertx"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// applier implements [consumer.Applier] by calling the inbox's handler.
type applier struct{ in *Inbox }

// Relaxed returns false: commits must be durable, because the broker does not redeliver acknowledged messages.
func (a applier) Relaxed() bool { return false }

// Plan implements [consumer.Applier].
func (a applier) Plan(_ context.Context, events []eventstore.RecordedEvent) (consumer.Plan, error) {
	for i, e := range events {
		if e.Type == typeUnreadable { // an operator has redriven the dead letter of an unreadable message
			return nil, &consumer.EventError{Index: i, Err: &inbox.UnreadableError{Message: e.ID.String(), Err: errors.New("the message is unreadable, so a redrive cannot succeed: discard it")}}
		}
	}
	p := &plan{in: a.in, events: events}
	if a.in.cfg.Mode == inbox.Latest {
		return p.latest()
	}
	return p, nil
}

// plan calls the handler for each message of a batch.
type plan struct {
	consumer.Spans
	in     *Inbox
	events []eventstore.RecordedEvent
	states map[string]tenancy.State // of the tenants that the inbox's own store has paused or deleted
}

// Load implements [consumer.Plan].
func (p *plan) Load(b *pgx.Batch) {
	var tenants []string
	for i := range p.events {
		if tenant := tenancy.Of(&p.events[i].EventData); tenant != "" {
			tenants = append(tenants, tenant)
		}
	}
	if p.states = nil; len(tenants) == 0 {
		return
	}
	p.states = map[string]tenancy.State{}
	tenantsql.QueueInactive(b, p.in.cfg.Schema, tenants, p.states)
}

// Apply implements [consumer.Plan].
func (p *plan) Apply(ctx context.Context, tx pgx.Tx, _ *pgx.Batch) error {
	if p.states != nil {
		return p.applyForTenants(ctx, tx)
	}
	guarded := consumer.Guard(tx)
	for i := range p.events {
		if err := p.handleMessage(ctx, tx, guarded, i); err != nil {
			return &consumer.EventError{Index: i, Err: err}
		}
	}
	return nil
}

// applyForTenants confines the statements on read models to the tenant of each message, as for the handler of a projection.
func (p *plan) applyForTenants(ctx context.Context, tx pgx.Tx) error {
	session, ctx, guarded := handlertx.Open(ctx, tx, "")
	for i := range p.events {
		session.Event = i
		session.Confine(handlertx.Scope{Tenant: tenancy.Of(&p.events[i].EventData)})
		if err := p.handleMessage(ctx, tx, guarded, i); err != nil {
			return cmp.Or[error](session.Err(), &consumer.EventError{Index: i, Err: err})
		}
	}
	session.Release() // the next plan can share the transaction
	return session.Err()
}

// handleMessage calls the handler for the message at index i, and converts a panic into an error.
func (p *plan) handleMessage(ctx context.Context, tx, guarded pgx.Tx, i int) (err error) {
	if err := ctx.Err(); err != nil {
		return err
	}
	tenant := tenancy.Of(&p.events[i].EventData)
	switch state := p.states[tenant]; state {
	case tenancy.Suspended, tenancy.Leaving, tenancy.Arriving:
		return state.Refusal(tenant)
	case tenancy.Deleting, tenancy.Deleted:
		p.in.state.dropDeleted(tenant)
		return nil
	}
	defer consumer.Recover(&err, "inbox: the handler of ", p.in.ref.Name)
	ctx = copies.InInbox(p.EventContext(ctx, i), p.events[i].Position)
	attempt := keydetail.NewAttempt(p.in.ref.Name, p.in.cfg.Logger, func() string {
		return fmt.Sprintf("inbox %q %s %d", p.in.ref.Name, p.events[i].ID, p.events[i].Position.Ordinal())
	})
	attempt.Guard(callertx.FromPgx(guarded)) // it commits with the checkpoint
	ctx = keydetail.WithAttempt(ctx, attempt)
	err = p.in.handler(tenancy.AsWorker(ctx, tenant), guarded, inbox.Message{RecordedEvent: p.events[i], Topic: p.in.cfg.Topic})
	if errors.Is(err, sentinel.ErrDeletedElsewhere) {
		p.in.state.dropDeleted(tenant)
	} else if err != nil {
		return err
	}
	return consumer.CheckOpen(tx)
}
