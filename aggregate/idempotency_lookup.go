package aggregate

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/ability"
)

// repeatOnly returns the first outcome of a command that has failed validation with invalid. It decides nothing.
func (c *command) repeatOnly(ctx context.Context, invalid error) (Receipt, error) {
	outcome, found, err := c.key.lookUp(ctx)
	switch {
	case err != nil:
		return Receipt{}, wrapStoreError(c.operation, err)
	case !found:
		return Receipt{}, invalid
	}
	return c.duplicateReceipt(outcome)
}

// firstOutcome returns the success or refusal that is stored for the key and the request of a bus command, whose handler
// has ctx. For an expiry, another request or an unused key, it returns the error of the option's [keydetail.Repeat]. Like
// a duplicate, it waits for a call with that key that runs in this process, or has written and not yet committed.
func (o *IdempotencyOption) firstOutcome(ctx context.Context, store ability.Store, tenant string) (eventstore.Outcome, error) {
	invalid := keydetail.InvalidOf(o)
	k, err := newCommandKey(ctx, store, tenant, o, "transact", nil)
	if err != nil { // no outcome can be stored under such a key
		return eventstore.Outcome{}, invalid
	}
	unlock, err := k.lock(ctx)
	if err != nil {
		return eventstore.Outcome{}, err
	}
	defer unlock(false)
	if err := k.awaitWriter(ctx); err != nil {
		return eventstore.Outcome{}, err
	}

	// The stored request begins with its operation, which the caller does not know. That of Handle names its stream.
	outcome, found, err := k.store.FirstOutcome(ctx, k.claim)
	if errors.Is(err, eventstore.ErrReusedKey) {
		if len(outcome.Streams) > 0 {
			request := encodeRequest(handleOperation(tenancy.Short(tenant, outcome.Streams[0].Stream)), o.request)
			detail, _ := o.detail(ctx)
			k.aliases = slices.Insert(k.aliases, 0, slices.Concat(request, detail))
		}
		outcome, found, err = k.lookUpAliases(ctx, nil)
	}
	if !found || outcome.Kind == eventstore.OutcomeExpired {
		return eventstore.Outcome{}, cmp.Or(err, invalid)
	}
	for n, s := range outcome.Streams {
		outcome.Streams[n].Stream = tenancy.Short(tenant, s.Stream)
	}
	return outcome, err
}

// awaitWriter waits for a transaction that has written under the key.
func (k *commandKey) awaitWriter(ctx context.Context) error {
	err := ability.Of(k.store).AwaitKey(ctx, k.claim)
	if errors.Is(err, eventstore.ErrInvalid) { // a transaction that cannot lock, such as a read-only one, may still read
		return nil
	}
	return err
}

// handleOperation is the operation of a call of Handle. It is stored as a part of the request.
func handleOperation(stream eventstore.StreamID) string { return "handle " + stream.String() }
