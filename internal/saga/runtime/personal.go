package runtime

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// seal encrypts the personal values of commands and states in place.
func (sg *Saga) seal(ctx context.Context, db pgsql.DB, commands []store.Command, payloads ...personal.Payload) error {
	for i := range commands {
		if c := &commands[i]; personal.IsEnvelope(c.Data) {
			payloads = append(payloads, personal.Payload{Data: &c.Data, Owner: c.ID, Tenant: c.Metadata.Tenant, Derived: true})
		}
	}
	return sg.keyring.Seal(ctx, db, sg.Store.Schema, payloads...)
}

// sealDelayed encrypts the command inside the state of a saga.After.
func (sg *Saga) sealDelayed(ctx context.Context, db pgsql.DB, id store.ID, state *flow.Instance) error {
	if state == nil {
		return nil
	}
	delayed, ok := state.Data.(flow.DelayedCommand)
	if !ok {
		return nil
	}
	data := delayed.CommandData()
	err := sg.seal(ctx, db, nil, personal.Payload{Data: &data, Owner: id.Owner(sg.name), Tenant: state.Tenant, Derived: true})
	state.Data = delayed.WithCommandData(data)
	return err
}

// isPersonalKey reports whether a key of an event derives from a personal value. An erasure would not reach that key.
func (sg *Saga) isPersonalKey(routed *routedEvent, key string) bool {
	if !personal.IsEnvelope(routed.event.Data) {
		return false
	}
	var erased route
	err := sg.safely(func() (err error) {
		part := routed.routeFor(sg.newest).EventPart
		part.Payload = personal.Erase(part.Payload)
		erased, err = sg.routeIn(sg.newest, part)
		return err
	})
	return err != nil || !slices.Contains(erased.keys, key)
}

// checkOwner returns an error if data was encrypted for another instance.
func (inst *instance) checkOwner(data []byte) error {
	if !personal.IsEnvelope(data) {
		return nil
	}
	if err := personal.CheckOwner(data, inst.Owner(inst.Header.Ref.Saga)); err != nil {
		return fmt.Errorf("saga: %w of %s: %w", flow.ErrState, inst.Header.Ref, err)
	}
	return nil
}

// warnOfCopies logs the first personal value that the saga copies to a field without the personal tag. The match may be
// a coincidence, so the saga continues. From then on, erasures report that the saga may hold copies.
func (sg *Saga) warnOfCopies(event, state any, commands []flow.Command) {
	if !personal.AnyOpen() || sg.warnedOfCopy.Load() {
		return
	}
	if err := flow.CheckCopies(event, state, commands); err != nil && !sg.warnedOfCopy.Swap(true) {
		sg.log.Warn("saga: a personal value is stored where it cannot be erased", "error", err.Error())
		sg.recordCopy()
	}
}

// recordCopy stores the mark by which erasures know that the saga may hold copies. If the database is unavailable, the
// next reaction that makes a copy tries again.
func (sg *Saga) recordCopy() {
	pool := sg.pool.Load()
	ctx, cancel := pool.Latency.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := shapecheck.MarkCopies(ctx, pool.Background, sg.Store.Schema, store.EventsConsumer(sg.name)); err != nil {
		sg.log.Warn("saga: recording the copied personal value failed; erasures may not report this saga", "error", err.Error())
		sg.warnedOfCopy.Store(!service.Unavailable(err))
	}
}
