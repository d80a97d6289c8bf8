package wire

import (
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// MaxResult is the size limit of an encoded result, in bytes.
const MaxResult = flow.MaxResult

// EncodeResult encodes a handler's result. Bytes are stored unchanged, and any other value as JSON. The result of a
// saga.Call is already encoded.
func EncodeResult(value any) (data []byte, contentType string, err error) {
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
	if len(data) > MaxResult {
		return nil, "", fmt.Errorf("its %d bytes are more than 1 MiB", len(data))
	}
	if len(data) == 0 {
		contentType = ""
	}
	return data, contentType, nil
}

// MayBePersonal reports whether a result was encoded by a codec that marks personal values.
func MayBePersonal(contentType string) bool {
	return contentType == eventstore.JSON.ContentType() || contentType == eventstore.Msgpack.ContentType()
}

// RevealResult decrypts the personal values in the result of a command.
func RevealResult(command uuid.UUID, contentType string, result []byte) ([]byte, error) {
	if !MayBePersonal(contentType) {
		return result, nil
	}
	if err := personal.CheckOwner(result, command); err != nil {
		return nil, err
	}
	result, _, err := personal.Reveal(result)
	return result, err
}
