package runtime

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// saltOf returns the [flow.Ref.Salt] of a run that an event starts. A handler passes the ID of its command to a provider,
// so equal keys in two stores must not lead to equal IDs. A run that starts again after a restore gets the same salt.
func (sg *Saga) saltOf(ctx context.Context, start uuid.UUID) (uuid.UUID, error) {
	sender, ok := sg.sender.(flow.StoreIdentifier)
	if !ok {
		return uuid.Nil, nil
	}
	epoch, err := sender.FirstEpoch(ctx)
	if err != nil {
		return uuid.Nil, fmt.Errorf("saga: read the epoch of the store: %w", err)
	}
	return uuid.NewSHA1(epoch, start[:]), nil
}

// keepSalt makes the salt of a new run part of its stored progress.
func keepSalt(i *flow.Instance) {
	if i.Salt != uuid.Nil {
		i.Extra[flow.SaltExtra] = i.Salt.String()
	}
}

// restoreSalt reverses keepSalt.
func restoreSalt(i *flow.Instance) error {
	if text, ok := i.Extra[flow.SaltExtra]; ok {
		return i.Salt.UnmarshalText([]byte(text))
	}
	return nil
}
