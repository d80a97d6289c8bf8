package bus

import (
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/command/refusals"
)

// Refusals returns what the aggregates and commands of the bus declare with [aggregate.Refuses].
func (b internals) Refusals() *refusals.Set { return &b.refusals }

// refuseIfDeclared turns the failure of a handler into a refusal if its error is declared. ctx is the handler's.
func (s *dispatchState) refuseIfDeclared(ctx context.Context, reply Reply, err error) (Reply, error) {
	if s.route.info.Pure || s.route.isFailure(err) || isTransient(err) || StateOf(reply, err) != OperationFailed {
		return reply, err
	}
	if s.keyed && aggregates.KeyUsed(ctx) { // that call has stored the refusal, or the command may have taken effect
		return reply, err
	}
	declared, ok := s.bus.refusals.Match(err)
	if code := s.declared.CodeOf(err); code != "" && !s.keyed { // from a call of Handle or Transact, which knows its options
		declared.Code = code
	} else if !ok {
		return reply, err
	}
	keydetail.NoteCall(ctx, refusals.Possible, nil) // a declaration says nothing of what the handler did first
	if s.keyed {
		switch storeErr := aggregates.StoreRefusal(ctx, s.outcomes, declared); {
		case errors.Is(storeErr, eventstore.ErrReusedKey): // a refusal would say that the first call had no effect
			return reply, fmt.Errorf("bus: the key has an earlier outcome, but the handler returned before it could get it: "+
				"check the rule inside aggregate.Transact or the decision: %w", err)
		case storeErr != nil:
			return Reply{}, storeErr
		}
	}
	reply.Refused = true
	reply.Code = declared.Code
	return reply, err
}
