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
func (d *Dispatcher) encryptResult(ctx context.Context, command uuid.UUID, res *result) error {
	var outages backoff.Exponential
	for res.contentType == eventstore.JSON.ContentType() && personal.IsMarked(res.value) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		err := new(keyring.Finder).Seal(ctx, d.db, d.schema, personal.Payload{Data: &res.value, Owner: command, Derived: true})
		if err != nil && !d.waitIfUnavailable(ctx, err, &outages) {
			res.value, res.contentType, res.reason = nil, "", fmt.Sprintf("the command succeeded, but its result is omitted: %v", err)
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
