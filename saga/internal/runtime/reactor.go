package runtime

import (
	"cmp"
	"context"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// reactorPlan is one attempt at a batch of a reactor's events.
type reactorPlan struct {
	*txn
	all    []store.Command
	unsent map[uuid.UUID]bool
}

func (sg *Saga) planReactor(ctx context.Context, events []eventstore.RecordedEvent) (consumer.Plan, error) {
	p := &reactorPlan{txn: sg.newTxn()}
	for i := range events {
		e := &events[i]
		var commands []flow.Command
		err := sg.safely(func() error {
			payload, err := sg.reactor.Decode(*e)
			if err == nil {
				commands, err = sg.reactor.Commands(ctx, sg.sender, e, payload)
			}
			return err
		})
		if err != nil {
			return nil, &consumer.EventError{Index: i, Err: fmt.Errorf("saga: %s: %w", sg.name, err)}
		}
		meta := eventstore.Metadata{
			Tenant: e.Metadata.Tenant, CorrelationID: cmp.Or(e.Metadata.CorrelationID, e.ID.String()), CausationID: e.ID.String(), Actor: actorOf(sg.name),
		}
		for _, c := range commands {
			p.all = append(p.all, store.Command{Command: c, From: store.ID{Key: e.ID.String()}, Metadata: meta, Position: e.Position.Ordinal()})
		}
	}
	return p, nil
}

// Load implements [consumer.Plan]. A command whose row exists was sent before.
func (p *reactorPlan) Load(b *pgx.Batch) {
	p.txn, p.unsent = p.newTxn(), map[uuid.UUID]bool{}
	p.Store.InsertOnce(b, p.all, func(id uuid.UUID) { p.unsent[id] = true })
}

// Apply implements [consumer.Plan].
func (p *reactorPlan) Apply(ctx context.Context, tx pgx.Tx, _ *pgx.Batch) error {
	t := p.txn
	for _, s := range p.all {
		if p.unsent[s.ID] {
			delete(p.unsent, s.ID)
			t.sends = append(t.sends, s)
		} else {
			t.counts[Ignored]++
		}
	}
	t.counts[Reactions] += int64(len(t.sends))
	p.cfg.Probe("reacted")
	return t.enqueue(ctx, tx)
}
