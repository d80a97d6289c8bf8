package bus

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"sync/atomic"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// RouteInfo describes how the commands with a wire name are handled. It is zero for an unknown name.
func (b internals) RouteInfo(name string) (info stage.Info) {
	if r, known := b.routes.Load().byName[name]; known {
		info = r.info
	}
	return info
}

// Undeclared returns the wire names of the types of [Handle] that lack [CallsOut], by Go type.
func (b internals) Undeclared() map[reflect.Type]string {
	names := map[reflect.Type]string{}
	for goType, r := range b.routes.Load().byType {
		if !r.info.Pure && !r.callsOut {
			names[goType] = r.name
		}
	}
	return names
}

// Outcomes returns the store that has the outcomes of the bus's commands, or nil if the bus lacks [Idempotent].
func (b internals) Outcomes() ability.Store { return b.outcomes }

// HandleCall registers the function of a saga.Call under a wire name. Its commands hold a value of the chain's Go type,
// and have no idempotency key in the store. The only options that apply are [WithLimit] and [Receiver].
func (b internals) HandleCall(name string, chain *upcast.Chain, h Handler, opts ...TypeOption) error {
	var config typeConfig
	for _, opt := range opts {
		opt(&config)
	}
	if config.codec != nil || config.target != nil || config.nilTarget || len(config.upcasters) > 0 {
		return fmt.Errorf("bus: handle %q: a call takes no option except WithLimit and Receiver: remove the others", name)
	}
	if err := cmp.Or(config.checkLimit(), config.checkReceiver(nil)); err != nil {
		return fmt.Errorf("bus: handle %q: %w", name, err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	current := b.routes.Load()
	if _, taken := current.byName[name]; taken {
		return fmt.Errorf("bus: handle %q: the name already has a handler: register each saga once, and give commands other names", name)
	}
	updated := &routes{byName: maps.Clone(current.byName), byType: current.byType}
	updated.byName[name] = &route{
		name: name, goType: chain.GoType(), codec: chain.Codec(), chain: chain, withoutKey: true, logger: b.logger,
		validate: func(any) error { return nil }, handle: h,
		info: stage.Info{Call: true, Limit: (*stage.Limit)(config.limit), Receiver: new(atomic.Pointer[stage.Receiver]), Sent: new(stage.Sent)},
	}
	updated.byName[name].setReceiver(config.receiver)
	b.routes.Store(updated)
	return nil
}
