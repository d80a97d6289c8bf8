package sagatest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// The party saga has a child for each of three guests. It books a seat, waits for the guest's consent and books a room.
// The room of the guest "cy" is full.
type (
	consented struct{ Guest string }
	calledOff struct{}
	party     struct{ Guests map[string]journey }
)

var partyEvents = eventstore.Join(plans, bookings.Catalog(),
	eventstore.NewCatalog(eventstore.TypeOf[consented]("party.consented"), eventstore.TypeOf[calledOff]("party.called_off")))

var guests = []string{"ann", "bo", "cy"}

func partySaga(optional, declined bool) saga.Definition {
	byGuest := saga.ItemKeyOf(func(e saga.Event[consented]) (string, string) { return e.Stream.ID, e.Payload.Guest })
	byParty := saga.KeyOf(func(e saga.Event[calledOff]) string { return e.Stream.ID })
	consent := saga.Step[journey]{
		Name: "consent", Do: saga.Wait[journey](), Deadline: 48 * time.Hour, Earlier: saga.CountEarlier, NothingToUndo: "only waits",
		Succeeded: []saga.Answer[journey]{saga.OnKey(byGuest, func(j journey, _ saga.Event[consented]) journey { return j })},
	}
	charge := func(context.Context, party, saga.Invocation) (int, error) {
		if declined {
			return 0, bus.Refuse("declined", errors.New("the card is declined"))
		}
		return 0, nil
	}
	return saga.Define(saga.Process[party]{
		Name: "party", Version: 1, Events: partyEvents,
		Start: saga.StartOn(func(saga.Event[planned]) party {
			return party{map[string]journey{"ann": {ID: "ann"}, "bo": {ID: "bo"}, "cy": {ID: "cy", Full: "room"}}}
		}),
		Steps: []saga.Step[party]{
			{
				Name: "guest", Each: func(party) []string { return guests }, Optional: optional,
				Do:            saga.Child(func(p *party) *map[string]journey { return &p.Guests }, []saga.Step[journey]{bookStep("seat"), consent, bookStep("room")}),
				OnItemRefusal: func(p party, _, _ string) party { return p },
			},
			{Name: "charge", Do: saga.Call(charge, nil), Pivot: true},
		},
		CancelOn: []saga.Answer[party]{saga.OnKey(byParty, func(p party, _ saga.Event[calledOff]) party { return p })},
	})
}

func recordForParty(event any) func(context.Context, sagatest.World) error {
	return func(ctx context.Context, w sagatest.World) error {
		e, err := partyEvents.Encode(event)
		if err != nil {
			return err
		}
		_, err = w.Store.Append(ctx, eventstore.To(eventstore.NewStreamID("journey", "1"), eventstore.AnyVersion, e))
		return err
	}
}

// checkGuests verifies that a guest has both a seat and a room or neither, and that only ann and bo can have them.
func checkGuests(ctx context.Context, w sagatest.World, ended sagatest.State) error {
	repository := aggregate.NewRepository(w.Store, bookings)
	for _, guest := range guests {
		seat, seatErr := repository.Load(ctx, "seat-"+guest)
		room, roomErr := repository.Load(ctx, "room-"+guest)
		if err := errors.Join(seatErr, roomErr); err != nil {
			return err
		}
		if seat.State != room.State || seat.State.Held && (ended == "compensated" || guest == "cy") {
			return fmt.Errorf("%s: got the seat %+v and the room %+v in a %s party", guest, seat.State, room.State, ended)
		}
	}
	return nil
}

func partyCrashes(silent ...string) sagatest.Crashes {
	s := sagatest.Crashes{
		Handlers: journeyHandlers, Start: plan(""), Cancel: recordForParty(calledOff{}), Check: checkGuests, Silent: silent,
		Answers: map[string]func(context.Context, sagatest.World) error{},
	}
	for _, guest := range guests {
		s.Answers["consent:"+guest] = recordForParty(consented{guest})
	}
	return s
}

func TestCrashEverywhereWithChildrenLeftOut(t *testing.T) {
	testscale.Long(t)
	sagatest.CrashEverywhere(t, partySaga(true, false), partyCrashes("consent:bo"))
}

func TestCrashEverywhereUndoesFinishedChildren(t *testing.T) {
	testscale.Long(t)
	s := partyCrashes()
	s.Cancel = nil
	sagatest.CrashEverywhere(t, partySaga(true, true), s)
}

func TestCrashEverywhereStopsRunningChildren(t *testing.T) {
	testscale.Long(t)
	s := partyCrashes()
	s.Cancel = nil
	sagatest.CrashEverywhere(t, partySaga(false, false), s)
}

// The second run loses the row of an undo, as if the saga had never sent it.
func TestCrashEverywhereFindsALeftOutChildThatWasNotUndone(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := partyCrashes()
	runs := 0
	s.Effects = func(ctx context.Context, w sagatest.World) (_ []string, err error) {
		if runs++; runs > 1 {
			_, err = w.Pool.Exec(ctx, "DELETE FROM daybook.saga_commands WHERE step = 'seat:cy' AND direction = 'undo'")
		}
		return nil, err
	}
	run := &failureLog{TB: t}
	sagatest.RunCrash(t, run, partySaga(true, false), s, "no such point")
	if want := "left out, but not undone: seat:cy"; !strings.Contains(run.text, want) {
		t.Errorf("got the failures %q, want %q", run.text, want)
	}
}

// failureLog collects the errors of a run that is expected to have some.
type failureLog struct {
	testing.TB
	text string
}

func (l *failureLog) Errorf(format string, args ...any) { l.text += fmt.Sprintf(format, args...) }
