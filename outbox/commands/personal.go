package commands

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// encryptResult encrypts the personal values in the result of a command. It waits for unavailable keys until ctx ends.
func (d *Dispatcher) encryptResult(ctx context.Context, command uuid.UUID, v *verdict) error {
	var outages backoff.Exponential
	for v.contentType == eventstore.JSON.ContentType() && personal.IsMarked(v.result) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		err := new(keyring.Finder).Seal(ctx, d.db, d.schema, personal.Payload{Data: &v.result, Owner: command, Derived: true})
		if err != nil && !d.waitOut(ctx, err, &outages) {
			v.result, v.contentType, v.reason = nil, "", fmt.Sprintf("it was carried out; its result is left out: %v", err)
		}
	}
	return nil
}

// revealResult reverses encryptResult.
func revealResult(command uuid.UUID, contentType string, result []byte) ([]byte, error) {
	if contentType != eventstore.JSON.ContentType() {
		return result, nil
	}
	if err := personal.CheckOwner(result, command); err != nil {
		return nil, err
	}
	result, _, err := personal.Reveal(result)
	return result, err
}
