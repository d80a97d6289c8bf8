package bus

import (
	"cmp"
	"errors"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/command/refusals"
)

// reportEffect tells the command's sender what its handler may have done. The sender is a dispatcher, or the handler
// of another command.
func (s *dispatchState) reportEffect(queued keydetail.Queued, err error) {
	effect := s.effect(err)
	keydetail.NoteCall(s.base, effect, err)
	if s.queued && queued.Effect != nil {
		*queued.Effect = effect
	}
}

// effect returns what is known of the effects of a dispatch that has ended with err.
func (s *dispatchState) effect(err error) refusals.Effect {
	ofCalls := s.declared.Effect()
	if s.route.info.Pure || !s.handled {
		return ofCalls
	}
	mark, marked := errors.AsType[*sentinel.Refusal](err)
	switch {
	case s.route.isFailure(err) && errors.As(err, new(*sentinel.Permanent)):
		return refusals.Evident
	case marked && !s.route.isFailure(err) && !s.declared.FromCall(mark): // the mark of a decision or of another command speaks only for that
		return refusals.NoEffect
	}
	return cmp.Or(ofCalls, refusals.Possible)
}
