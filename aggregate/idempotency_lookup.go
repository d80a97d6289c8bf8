package aggregate

import (
	"context"
	"errors"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
)

// FirstOutcome returns the success or refusal that is stored for the key and the request of ctx. It does not use the key,
// and finds neither an expiry nor the outcome of another request. Like a duplicate, it waits for a call with that key
// that runs in this process. It exists for package bus.
//
// Deprecated: It only connects Daybook's packages. Handle and Transact return the first outcome.
func FirstOutcome(ctx context.Context, store eventstore.OnceAppender) (_ eventstore.Outcome, found bool, _ error) {
	given := keyFromContext(ctx)
	if given == nil {
		return eventstore.Outcome{}, false, nil
	}
	option := *given
	option.usage = &keyUsage{inHandler: given.usage.inHandler}
	abilities := ability.Of(store)
	tenant, err := abilities.Tenant(ctx)
	if err != nil {
		return eventstore.Outcome{}, false, err
	}
	k, err := newCommandKey(ctx, abilities, tenant, &option, "transact", nil)
	if err != nil { // no outcome can be stored under such a key
		return eventstore.Outcome{}, false, nil
	}
	k.onlyLooks = true
	unlock, err := k.lock(ctx)
	if err != nil {
		return eventstore.Outcome{}, false, err
	}
	defer unlock(false)

	// The stored request begins with its operation, which the caller does not know. That of Handle names its stream.
	outcome, found, err := k.store.FirstOutcome(ctx, k.claim)
	if errors.Is(err, eventstore.ErrReusedKey) {
		if len(outcome.Streams) > 0 {
			request := encodeRequest(handleOperation(tenancy.Short(tenant, outcome.Streams[0].Stream)), option.request)
			k.aliases = slices.Insert(k.aliases, 0, slices.Concat(request, option.detail(ctx)))
		}
		outcome, found, err = k.lookUpAliases(ctx, nil)
	}
	if !found || outcome.Kind == eventstore.OutcomeExpired {
		return eventstore.Outcome{}, false, err
	}
	for n, s := range outcome.Streams {
		outcome.Streams[n].Stream = tenancy.Short(tenant, s.Stream)
	}
	return outcome, true, err
}

// handleOperation is the operation of a call of Handle. It is stored as a part of the request.
func handleOperation(stream eventstore.StreamID) string { return "handle " + stream.String() }
