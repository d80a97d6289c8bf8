package origin

import (
	"context"
	"errors"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/ability"
)

// Place is where the keys of a write are stored. The zero Place stores none.
type Place struct {
	Store ability.Store
	Scope string
	// Tenant overrides that of the context.
	Tenant string
}

func (p Place) claim(ctx context.Context, key string, request []byte) (context.Context, eventstore.Claim, error) {
	ctx = eventstore.WithMetadata(ctx, eventstore.Metadata{Tenant: p.Tenant})
	tenant, err := ability.Of(p.Store).Tenant(ctx)
	return ctx, eventstore.Claim{Scope: tenancy.Scope(tenant, p.Scope), Key: key, Request: request}, err
}

// Holds reports whether key has the outcome of any request.
func (p Place) Holds(ctx context.Context, key string) (bool, error) {
	found, err := p.find(ctx, key, nil)
	if errors.Is(err, eventstore.ErrReusedKey) {
		return true, nil
	}
	return found, err
}

// Lock makes the writers of key wait for the end of the transaction of ctx.
func (p Place) Lock(ctx context.Context, key string) error {
	ctx, claim, err := p.claim(ctx, key, nil)
	if err != nil {
		return err
	}
	return p.Store.WithStreamsLocked(ctx, &claim, nil, func(context.Context, eventstore.LockedStreams) error { return nil })
}

// find reports whether key has the outcome of request. It fails with [eventstore.ErrReusedKey] for that of another.
func (p Place) find(ctx context.Context, key string, request []byte) (found bool, _ error) {
	if p.Store == nil {
		return false, nil
	}
	ctx, claim, err := p.claim(ctx, key, request)
	if err == nil {
		_, found, err = p.Store.FirstOutcome(ctx, claim)
	}
	return found, err
}

// record stores an outcome without events under key, and reports whether the key already had it.
func (p Place) record(ctx context.Context, key string, request, digest []byte) (repeated bool, _ error) {
	ctx, claim, err := p.claim(ctx, key, request)
	if err != nil {
		return false, err
	}
	claim.Digest = digest
	outcome, err := p.Store.AppendOnce(ctx, claim, eventstore.Outcome{Kind: eventstore.OutcomeDone})
	return outcome.Repeated, err
}
