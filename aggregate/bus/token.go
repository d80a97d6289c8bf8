package bus

import (
	"context"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
)

// completeToken extends the token of a successful reply to all that the handler has written or decided on, in any of its
// runs. ctx is the handler's context.
func (s *dispatchState) completeToken(ctx context.Context, reply Reply) Reply {
	if err := s.covered.LookUp(ctx); err != nil { // the command has taken effect, so it must not fail
		s.bus.logger.WarnContext(ctx, "bus: the token of a reply lacks a stream that the command has only read", "type", s.route.name, "error", err)
	}
	s.covered.NoteRead(reply.Token)
	parts := s.covered.Parts()
	epoch := s.epochOfReply(reply.Token, parts)
	for _, part := range parts {
		reply.Written = reply.Written || part.Written
		if part.Token.Epoch() == epoch {
			reply.Token = part.Token
		}
	}
	return reply
}

// epochOfReply chooses among the stores that a handler has used, because a token belongs to one.
func (s *dispatchState) epochOfReply(returned eventstore.Token, parts []covered.Part) uuid.UUID {
	if !returned.IsZero() || len(parts) == 0 {
		return returned.Epoch()
	}
	if app := instrument.OfBus(s.bus); app != nil {
		return app.Epoch()
	}
	if s.outcomes != nil {
		if epoch := s.outcomes.Epoch(); epoch != uuid.Nil {
			return epoch
		}
	}
	for _, part := range parts {
		if part.Written {
			return part.Token.Epoch()
		}
	}
	return parts[0].Token.Epoch()
}
