package bus

import (
	"cmp"
	"errors"

	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
)

// reportEffect tells the command's sender what its handler may have done. The sender is a dispatcher, or the handler
// of another command.
func (s *dispatchState) reportEffect(queued keydetail.Queued, reply Reply, err error) {
	effect := s.effect(reply, err)
	keydetail.NoteCall(s.base, effect, err)
	if s.queued && queued.Effect != nil {
		*queued.Effect = effect
	}
}

// effect returns what is known of the effects of a dispatch that has ended with reply and err.
func (s *dispatchState) effect(reply Reply, err error) refusals.Effect {
	ofCalls := s.declared.Effect()
	if s.route.info.Pure || !s.handled {
		return ofCalls
	}
	mark, marked := errors.AsType[*sentinel.Refusal](err)
	switch {
	case s.route.isFailure(err) && errors.As(err, new(*sentinel.Permanent)):
		return refusals.Evident
	case s.route.isFailure(err):
		return cmp.Or(ofCalls, refusals.Possible)
	case marked && !s.declared.FromCall(mark): // the mark of a decision or of another command speaks only for that
		return refusals.NoEffect
	case ofCalls.NeedsUndo():
		return ofCalls
	case marked, reply.Refused && !s.recognized:
		return refusals.NonePresumed
	}
	return refusals.Possible
}
