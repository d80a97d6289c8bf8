package flow

import (
	"context"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Call is a function that a definition declares with saga.Call or saga.CallOn. It is the handler of a command type.
type Call struct {
	Type        string // the command type, such as "saga.checkout.v1.charge"
	Saga        string
	Step, Field string
	Payload     *upcast.Chain
	Result      *upcast.Chain // nil if the result is discarded
	Options     any           // a []bus.TypeOption
	// Run calls the function. key and item are the parts of the command's target, and undoes is the ID of the command that
	// it undoes, if any.
	Run func(ctx context.Context, payload any, key, undoes uuid.UUID, item string) (CallResult, error)
}

// CallResult is the encoded result of a [Call]. It is zero if the result is discarded.
type CallResult struct {
	ContentType string
	Data        []byte
	Err         error // why the result of the successful call cannot be encoded
}

// CallRequest is the payload that a machine passes to [Preparer.Prepare] for a [Call].
type CallRequest struct {
	Type        string
	Seed        uuid.UUID // identifies the call within one store; the sender derives the command's target from it
	Item        string    // the item of a step with Each, which the target also holds; see [CallTarget]
	ContentType string
	Data        []byte
}

// ResultAnswer is the event type by which an operator's answer supplies the result of a [Call]. It is stored.
const ResultAnswer = "result"
