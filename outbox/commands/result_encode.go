package commands

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/roundtrip"
)

func successResult(reply bus.Reply) result {
	res := result{state: bus.OperationDone, stream: reply.Stream, version: reply.Version, token: reply.Token, stored: true}
	data, contentType, err := encodeResult(reply.Result)
	if err != nil {
		res.reason = fmt.Sprintf("the command succeeded, but its result is omitted: %v", err)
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

// encodeResult encodes a handler's result. Bytes are stored unchanged, and any other value as JSON. The result of a
// saga.Call is already encoded.
func encodeResult(value any) (data []byte, contentType string, err error) {
	switch r := value.(type) {
	case nil:
		return nil, "", nil
	case flow.CallResult:
		if r.Err != nil {
			return nil, "", r.Err
		}
		data, contentType = r.Data, r.ContentType
	case json.RawMessage:
		data, contentType = r, eventstore.JSON.ContentType()
	case []byte:
		data, contentType = r, "application/octet-stream"
	default:
		contentType = eventstore.JSON.ContentType()
		if data, err = personal.Marshal(eventstore.JSON, value); err != nil {
			if personal.Holds(value) {
				return nil, "", fmt.Errorf("its personal fields cannot be encrypted: %w", err)
			}
			// Pass a pointer, as the codec does, so that marshal methods with a pointer receiver are called.
			if data, err = json.Marshal(roundtrip.Copy(reflect.ValueOf(value)).Addr().Interface()); err != nil {
				return nil, "", fmt.Errorf("%w: return a value that JSON can hold, or []byte", err)
			}
		}
	}
	if len(data) > maxResult {
		return nil, "", fmt.Errorf("its %d bytes are more than 1 MiB", len(data))
	}
	if len(data) == 0 {
		contentType = ""
	}
	return data, contentType, nil
}

// encryptResult encrypts the personal values in the result of a command. It waits for unavailable keys until ctx ends.
func (d *Dispatcher) encryptResult(ctx context.Context, command uuid.UUID, res *result) error {
	var outages backoff.Exponential
	for mayBePersonal(res.contentType) && personal.IsMarked(res.value) {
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

// mayBePersonal reports whether a result was encoded by a codec that marks personal values.
func mayBePersonal(contentType string) bool {
	return contentType == eventstore.JSON.ContentType() || contentType == eventstore.Msgpack.ContentType()
}

// revealResult reverses encryptResult.
func revealResult(command uuid.UUID, contentType string, result []byte) ([]byte, error) {
	if !mayBePersonal(contentType) {
		return result, nil
	}
	if err := personal.CheckOwner(result, command); err != nil {
		return nil, err
	}
	result, _, err := personal.Reveal(result)
	return result, err
}
