package dispatch

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

func successResult(reply bus.Reply) result {
	res := result{state: bus.OperationDone, stream: reply.Stream, version: reply.Version, token: reply.Token, stored: true, noEvents: !reply.Written}
	data, contentType, err := wire.EncodeResult(reply.Result)
	if err != nil {
		res.omitValue(err)
		return res
	}
	res.value, res.contentType = data, contentType
	if contentType == eventstore.JSON.ContentType() {
		if err := roundtrip.LostInJSON(reply.Result); err != nil {
			res.reason = fmt.Sprintf("the command succeeded, but its result is incomplete: %v", err)
		}
	}
	return res
}

// encryptResult encrypts the personal values in the result of a command. It waits for unavailable keys until ctx ends.
func (d *Dispatcher) encryptResult(ctx context.Context, command uuid.UUID, res *result) error {
	var outages backoff.Exponential
	for wire.MayBePersonal(res.contentType) && personal.IsMarked(res.value) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		err := new(keyring.Finder).Seal(ctx, d.db, d.schema, personal.Payload{Data: &res.value, Owner: command, Derived: true})
		if err != nil && !d.waitIfUnavailable(ctx, err, &outages) {
			res.omitValue(err)
		}
	}
	return nil
}

func (res *result) omitValue(cause error) {
	res.value = nil
	res.contentType = ""
	res.reason = fmt.Sprintf("the command succeeded, but its result is omitted: %v", cause)
}
