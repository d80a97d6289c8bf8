package docs

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// region send

type SeatWanted struct{ Choices []string }

type Seating struct {
	Trip    string
	Choices []string // not tried yet
}

var SeatingFlow = saga.Define(saga.Flow[Seating]{
	Name: "seating", Version: 1,
	Events: eventstore.NewCatalog(eventstore.TypeOf[SeatWanted]("trip.seat-wanted")),
	Start: saga.StartOn(func(e saga.Event[SeatWanted]) Seating {
		return Seating{e.Stream.ID, e.Payload.Choices}
	}),
	Reactions: []saga.Reaction[Seating]{saga.React(Seating.wanted), saga.ReactReply(Seating.replied)},
})

func (s Seating) wanted(_ saga.Event[SeatWanted], fx *saga.Effects) Seating { return s.tryNext(fx) }

func (s Seating) tryNext(fx *saga.Effects) Seating {
	if len(s.Choices) == 0 {
		fx.Compensated()
		return s
	}
	fx.Send("reserve", s.Choices[0], Reserve{s.Trip})
	s.Choices = s.Choices[1:]
	return s
}

func (s Seating) replied(r saga.Reply, fx *saga.Effects) Seating {
	switch r.State {
	case saga.ReplyDone:
		fx.Complete()
	case saga.ReplyRefused:
		return s.tryNext(fx)
	default:
		fx.Stuck("reserve", "the seat may be reserved")
	}
	return s
}

// endregion

func TestFlowTriesOneSeatAfterAnother(t *testing.T) {
	t.Parallel()
	second := func() *sagatest.Scenario {
		return sagatest.For(t, SeatingFlow).In("trip-7").
			When(SeatWanted{[]string{"1A", "1B"}}).ThenSendsTo("1A", Reserve{"7"}).
			WhenReply("reserve", saga.ReplyRefused).ThenSendsTo("1B", Reserve{"7"})
	}
	second().WhenReply("reserve", saga.ReplyDone).ThenCompleted()
	second().WhenReply("reserve", saga.ReplyRefused).ThenCompensated()
	second().WhenReply("reserve", saga.ReplyFailed).ThenStuck("dead_letter")
}
