package flow

import (
	"context"
	"fmt"
	"reflect"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// Call is a function that a definition declares with saga.Call or saga.CallOn. It is the handler of a command type.
type Call struct {
	Type        string // the command type, such as "saga.checkout.v1.charge"
	Saga        string
	Step, Field string
	Payload     *upcast.Chain
	Returns     reflect.Type  // the type of the function's result
	Result      *upcast.Chain // nil if the result is discarded; see [StoredResult]
	Options     any           // a []bus.TypeOption
	// Argument converts a payload and the item of its target to what the function gets: an argument of the type Takes, and
	// an item. Both fields are nil if the function gets them unchanged.
	Takes    reflect.Type
	Argument func(payload any, item string) (any, string, error)
	// Run calls the function. key and item are the parts of the command's target, and undoes is the ID of the command that
	// it undoes, if any.
	Run func(ctx context.Context, payload any, key, undoes uuid.UUID, item string) (CallResult, error)
}

// CallResult is the encoded result of a [Call], or the one that a saga's command declares. It is zero if the result is discarded.
type CallResult struct {
	ContentType string
	Data        []byte
	Err         error // why the result of the successful call cannot be encoded
}

// NilResult is the stored form of a result that is a nil pointer: nil in MessagePack.
const NilResult = "\xc0"

// StoredResult returns the value to store for the result of a [Call]. For a pointer, that is the value that it points to.
// ok is false for a nil pointer, which is stored as [NilResult].
func StoredResult(result any) (_ any, ok bool) {
	v := reflect.ValueOf(result)
	switch {
	case v.Kind() != reflect.Pointer:
		return result, true
	case v.IsNil():
		return nil, false
	}
	return v.Elem().Interface(), true
}

// EncodeResult returns the form in which a result reaches its saga. Its personal values are marked, and not yet encrypted.
func EncodeResult(result any) (encoded CallResult) {
	encoded.ContentType = eventstore.Msgpack.ContentType()
	value, ok := StoredResult(result)
	if !ok {
		encoded.Data = []byte(NilResult)
		return encoded
	}
	defer func() {
		if value := recover(); value != nil { // the type may have marshal methods
			encoded.Err = fmt.Errorf("panic: %v", value)
		}
	}()
	encoded.Data, encoded.Err = personal.Marshal(eventstore.Msgpack, value)
	return encoded
}

// CallRequest is the payload that a machine passes to [Preparer.Prepare] for a [Call].
type CallRequest struct {
	Type        string
	Seed        uuid.UUID // identifies the call within one store; the sender derives the command's target from it
	Epoch       uuid.UUID // identifies the store in which the instance began; zero for the sender's own
	Item        string    // the item of a step with Each, which the target also holds; see [CallTarget]
	ContentType string
	Data        []byte
}

// ResultAnswer is the event type by which an operator's answer supplies the result of a [Call]. It is stored.
const ResultAnswer = "result"
