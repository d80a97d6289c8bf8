package docs

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// region party

type PartyPlanned struct{ Seats []string }

type Party struct {
	ID          string
	Seats, Held []string
	Open        int // commands and undos without a result
	GivenUp     bool
}

var PartyFlow = saga.Define(saga.Flow[Party]{
	Name: "party", Version: 1,
	Events: eventstore.NewCatalog(eventstore.TypeOf[PartyPlanned]("party.planned")),
	Start: saga.StartOn(func(e saga.Event[PartyPlanned]) Party {
		return Party{ID: e.Stream.ID, Seats: e.Payload.Seats}
	}),
	Reactions: []saga.Reaction[Party]{saga.React(Party.planned), saga.ReactReply(Party.replied)},
})

func (p Party) planned(_ saga.Event[PartyPlanned], fx *saga.Effects) Party {
	for _, seat := range p.Seats {
		fx.Send(saga.Item("reserve", seat), seat, Reserve{Trip: p.ID})
	}
	p.Open = len(p.Seats)
	return p
}

func (p Party) replied(r saga.Reply, fx *saga.Effects) Party {
	switch {
	case r.Undo && r.State != saga.ReplyDone:
		return p // stuck, until an operator resolves the undo
	case r.Undo:
	case r.State == saga.ReplyDone:
		p.Held = append(p.Held, r.Item)
	default:
		p.GivenUp = true
	}
	p.Open--
	switch {
	case p.Open > 0: // another seat may yet be reserved
	case !p.GivenUp:
		fx.Complete()
	case len(p.Held) == 0:
		fx.Compensated()
	default:
		for _, seat := range p.Held {
			fx.Undo(saga.Item("reserve", seat), seat, Release{Trip: p.ID})
		}
		p.Open = len(p.Held)
		p.Held = nil
	}
	return p
}

// endregion

func TestPartyReleasesASeatThatFollowsTheRefusal(t *testing.T) {
	t.Parallel()
	sagatest.For(t, PartyFlow).In("party-7").Given(PartyPlanned{Seats: []string{"a", "b"}}).
		WhenReply("reserve:b", saga.ReplyRefused).ThenNothing().
		WhenReply("reserve:a", saga.ReplyDone).ThenSendsTo("a", Release{Trip: "7"}).
		WhenReply("reserve:a", saga.ReplyRefused).ThenStuck("compensation_failed").
		WhenOperator(sagatest.Mark, "").ThenCompensated()
}
