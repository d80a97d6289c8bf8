package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// reactorPlan is one attempt to apply a batch of a reactor's events.
type reactorPlan struct {
	*txn
	commands  []store.Command
	unsent    map[uuid.UUID]bool // the commands that had no row before this attempt
	storeLate bool               // Apply stores the commands, after it has checked their tenants and encrypted their personal values
}

// planReactor runs the reactor on each event, outside the transaction, and collects its commands.
func (sg *Saga) planReactor(ctx context.Context, events []eventstore.RecordedEvent) (consumer.Plan, error) {
	p := &reactorPlan{txn: sg.newTxn()}
	hooks := instrument.From(ctx)
	for i := range events {
		e := &events[i]
		if skip, err := sg.skips(e); err != nil {
			return nil, inputError(i, err)
		} else if skip {
			continue
		}
		tenant := sg.tenantOf(e.Metadata.Tenant)
		ctx, span := hooks.StartProcess(tenancy.AsWorker(ctx, tenant), instrument.Destination{Name: sg.name}, e)
		var commands []flow.Command
		err := sg.safely(func() error {
			parts, err := flow.Expand(sg.reactor, e)
			if err != nil {
				return err
			}
			for _, part := range parts {
				made, err := sg.reactor.Commands(ctx, sg.sender, part)
				if err != nil {
					return err
				}
				sg.warnOfCopies(part.Payload, nil, made)
				for _, c := range made {
					if part.Split { // number the commands across all parts, as before the split, so that a redelivery does not repeat them
						c.ID, c.Intent = flow.ReactorCommandID(sg.name, flow.Trigger(e), len(commands)), len(commands)+1
					}
					commands = append(commands, c)
				}
			}
			return nil
		})
		span.End(&err)
		if err != nil {
			return nil, inputError(i, fmt.Errorf("saga: %s: %w", sg.name, err))
		}
		meta := eventstore.Metadata{
			Tenant: e.Metadata.Tenant, CorrelationID: cmp.Or(e.Metadata.CorrelationID, e.ID.String()), CausationID: e.ID.String(), Actor: actorOf(sg.name),
			Headers: hooks.Headers(ctx),
		}
		for _, c := range commands {
			p.storeLate = p.storeLate || tenant != "" || personal.IsMarked(c.Data)
			p.commands = append(p.commands, store.Command{Command: c, From: store.ID{Key: tenancy.Prefix(tenant, e.ID.String())}, Metadata: meta, Position: e.Position.Ordinal()})
		}
	}
	return p, nil
}

// Load implements [consumer.Plan]. It inserts a row for each command. If the row already exists, the command was sent
// before.
func (p *reactorPlan) Load(b *pgx.Batch) {
	p.txn, p.unsent = p.newTxn(), map[uuid.UUID]bool{}
	p.loadGone(b, len(p.commands), func(n int) string { return p.commands[n].Metadata.Tenant })
	if !p.storeLate {
		p.insert(b)
	}
}

func (p *reactorPlan) insert(b *pgx.Batch) {
	p.Store.InsertOnce(b, p.commands, func(id uuid.UUID) { p.unsent[id] = true })
}

func (p *reactorPlan) Apply(ctx context.Context, tx pgx.Tx, last *pgx.Batch) error {
	if p.storeLate {
		p.commands = slices.DeleteFunc(p.commands, func(c store.Command) bool { return slices.Contains(p.gone, c.Metadata.Tenant) })
		if err := p.seal(ctx, tx, p.commands); err != nil {
			return err
		}
		var b pgx.Batch
		p.insert(&b)
		if err := tx.SendBatch(ctx, &b).Close(); err != nil {
			return err
		}
	}
	for _, s := range p.commands {
		if p.unsent[s.ID] {
			delete(p.unsent, s.ID)
			p.sends = append(p.sends, s)
		}
	}
	p.cfg.Probe("reacted")
	p.refuseFrozen(last)
	return p.enqueue(ctx, tx)
}

// reactorCommandFailed handles the reply to a reactor's failed or refused command, unless the refusal is declared as normal.
// At first it returns an error, which makes the reply a dead letter. When that is redriven, it sends the command again, and
// likewise those whose replies have waited behind it. Each keeps its ID, which its handler may have passed to a provider.
// Only one that was refused without an effect gets a new ID, because a refusal is stored.
func (t *txn) reactorCommandFailed(ctx context.Context, tx pgx.Tx, o store.Origin, r flow.Reply, e *eventstore.RecordedEvent) error {
	refused := r.State == flow.ReplyRefused
	if refused && t.versions[len(t.versions)-1].IgnoresRefusalOf(o.Step) {
		return nil
	}
	redriven, err := t.Store.ReplyRedriven(ctx, tx, e)
	event := tenancy.Trim(e.Metadata.Tenant, o.From.Key)
	switch {
	case err != nil:
		return err
	case !redriven && refused:
		return failedCommandError{fmt.Errorf("saga: reactor %q: command %s to %q for event %s was refused (%s): %s; %s",
			t.name, o.Type, o.Target, event, r.Code, r.Reason, flow.RefusalRemedy)}
	case !redriven:
		return failedCommandError{fmt.Errorf("saga: reactor %q: command %s to %q for event %s failed (%s): %s",
			t.name, o.Type, o.Target, event, r.Code, r.Reason)}
	}
	c := flow.Command{ID: o.ID, Direction: flow.Do, Intent: o.Intent}
	if err := t.Store.Reload(ctx, tx, &c); err != nil {
		return err
	}
	if refused && !r.Effect.NeedsUndo() {
		c.ID = flow.ReactorCommandID(t.name, o.ID, 0)
	} else {
		c.Again, c.Rerun = true, true
	}
	meta := eventstore.Metadata{Tenant: e.Metadata.Tenant, CorrelationID: e.Metadata.CorrelationID, CausationID: event, Actor: actorOf(t.name)}
	t.sends = append(t.sends, store.Command{Command: c, From: o.From, Metadata: meta})
	return nil
}

// failedCommandError is the final failure of a reactor's command.
type failedCommandError struct{ error }

// classifyReply treats a failed command as permanent, so that it is parked at once. Retrying its reply would change
// nothing.
func (sg *Saga) classifyReply(err error) eventstore.FailureKind {
	if _, failed := errors.AsType[failedCommandError](err); failed {
		return eventstore.Permanent
	}
	if sg.cfg.Classify == nil {
		return eventstore.Transient
	}
	return sg.cfg.Classify(err)
}
