package saga_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

type (
	rentalAsked   struct{ Bikes []string }
	rentalDropped struct{}
	rentalSigned  struct{}
	lendBike      struct{ Bike string }
	takeBackBike  struct{ Lock int }
	signRental    struct{}
	closeRental   struct {
		Contract string
		Why      []saga.Cause
	}

	rental struct {
		Bikes    []string
		Locks    map[string]int
		Contract string
		Why      []saga.Cause
	}
)

var rentalEvents = eventstore.NewCatalog(eventstore.TypeOf[rentalAsked]("rental.asked"),
	eventstore.TypeOf[rentalDropped]("rental.dropped"), eventstore.TypeOf[rentalSigned]("rental.signed"))

func (r rental) bikes() []string                      { return r.Bikes }
func (r rental) lend(b string) (string, lendBike)     { return b, lendBike{b} }
func (r rental) take(b string) (string, takeBackBike) { return b, takeBackBike{r.Locks[b]} }
func (r rental) sign() (string, signRental)           { return "desk", signRental{} }
func (r rental) close() (string, closeRental)         { return "desk", closeRental{r.Contract, r.Why} }

func (r rental) lent(bike string, lock int) rental {
	if r.Locks == nil {
		r.Locks = map[string]int{}
	}
	r.Locks[bike] = lock
	return r
}

func (r rental) signed(contract string) rental {
	r.Contract += contract
	return r
}

func rentalProcess() saga.Process[rental] {
	return saga.Process[rental]{
		Name: "rental", Version: 1, Events: rentalEvents,
		Start: saga.StartOn(func(e saga.Event[rentalAsked]) rental { return rental{Bikes: e.Payload.Bikes} }),
		Steps: []saga.Step[rental]{
			{Name: "lend", Each: rental.bikes, Do: saga.SendEach(rental.lend).ThenEach(rental.lent), Undo: saga.SendEach(rental.take)},
			{Name: "sign", Do: saga.Send(rental.sign).Then(rental.signed), Deadline: time.Hour, NothingToUndo: "only numbers the contract"},
		},
		Completed: saga.Send(rental.close), Compensated: saga.Send(rental.close),
	}
}

func lentBikes(t *testing.T, p saga.Process[rental]) *sagatest.Scenario {
	return sagatest.For(t, saga.Define(p)).When(rentalAsked{[]string{"red", "blue"}}).ThenSends(lendBike{"red"}, lendBike{"blue"}).
		WhenCommandReturns("lend:red", 1).WhenCommandReturns("lend:blue", 2).ThenSends(signRental{})
}

func TestStepFoldsTheResultOfItsCommand(t *testing.T) {
	t.Parallel()
	lentBikes(t, rentalProcess()).WhenCommandReturns("sign", "C-1").ThenSends(closeRental{Contract: "C-1"}).
		WhenCommandReturns("sign", "C-2").ThenCompleted().
		ThenState(rental{Bikes: []string{"red", "blue"}, Locks: map[string]int{"red": 1, "blue": 2}, Contract: "C-1"})
	lentBikes(t, rentalProcess()).WhenReply("sign", saga.ReplyRefused).ThenSends(takeBackBike{1}, takeBackBike{2})
}

func TestStepWithAnAnswerAlsoWaitsForItsResult(t *testing.T) {
	t.Parallel()
	p := rentalProcess()
	p.Steps[1].Succeeded = []saga.Answer[rental]{saga.On(func(r rental, _ saga.Event[rentalSigned]) rental { return r })}
	lentBikes(t, p).When(rentalSigned{}).ThenNothing().WhenCommandReturns("sign", "C-1").ThenSends(closeRental{Contract: "C-1"})
	lentBikes(t, p).WhenCommandReturns("sign", "C-1").ThenNothing().When(rentalSigned{}).ThenSends(closeRental{Contract: "C-1"})
}

func TestMisplacedThenIsInvalid(t *testing.T) {
	t.Parallel()
	sign := saga.Send(rental.sign)
	for want, change := range map[string]func(p *saga.Process[rental]){
		"field Completed: only the result of a step's own": func(p *saga.Process[rental]) { p.Completed = sign.Then(rental.signed) },
		"field Undo: only the result of a step's own":      func(p *saga.Process[rental]) { p.Steps[0].Undo = p.Steps[0].Undo.Then(rental.signed) },
		"only a Send or a SendEach":                        func(p *saga.Process[rental]) { p.Steps[1].Do = saga.Wait[rental]().Then(rental.signed) },
		"Then has no function":                             func(p *saga.Process[rental]) { p.Steps[1].Do = sign.Then[string](nil) },
		"Then is given twice":                              func(p *saga.Process[rental]) { p.Steps[1].Do = p.Steps[1].Do.Then(rental.signed) },
		"ThenEach needs a SendEach":                        func(p *saga.Process[rental]) { p.Steps[1].Do = sign.ThenEach(rental.lent) },
		"is an interface": func(p *saga.Process[rental]) {
			p.Steps[1].Do = sign.Then(func(r rental, _ any) rental { return r })
		},
	} {
		p := rentalProcess()
		change(&p)
		if err := saga.Define(p).Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestCompensationLearnsItsCause(t *testing.T) {
	t.Parallel()
	p := rentalProcess()
	p.OnCompensation = func(r rental, c saga.Cause) rental {
		r.Why = append(r.Why, c)
		return r
	}
	dropped := saga.KeyOf(func(e saga.Event[rentalDropped]) string { return e.Stream.ID })
	p.CancelOn = []saga.Answer[rental]{saga.OnKey(dropped, func(r rental, _ saga.Event[rentalDropped]) rental { return r })}
	refuse := func(code string) error { return bus.Refuse(code, errors.New("internal detail")) }
	for want, s := range map[saga.Cause]*sagatest.Scenario{
		{Kind: saga.CauseRefusal, Step: "sign", Code: "too_young"}:       lentBikes(t, p).WhenHandlerReturns("sign", refuse("too_young")),
		{Kind: saga.CauseRefusal, Step: "sign", Code: saga.CodeOperator}: lentBikes(t, p).WhenOperator(sagatest.Refuse, "sign"),
		{Kind: saga.CauseFault, Step: "sign", Code: saga.CodeFailed}:     lentBikes(t, p).WhenHandlerReturns("sign", errors.New("down")),
		{Kind: saga.CauseFault, Step: "sign", Code: saga.CodeDeadline}:   lentBikes(t, p).WhenDeadline("sign"),
		{Kind: saga.CauseCancelled, Code: "rental.dropped"}:              lentBikes(t, p).WhenKeyed(rentalDropped{}),
		{Kind: saga.CauseCancelled, Code: saga.CodeOperator}:             lentBikes(t, p).WhenOperator(sagatest.Cancel, ""),
	} {
		s.ThenCause(want).ThenCompensates("lend").ThenSends(closeRental{Why: []saga.Cause{want}}).ThenCompensated().ThenCause(want)
	}

	first := saga.Cause{Kind: saga.CauseRefusal, Step: "lend", Item: "blue", Code: "taken"}
	sagatest.For(t, saga.Define(p)).When(rentalAsked{[]string{"red", "blue"}}).ThenSends(lendBike{"red"}, lendBike{"blue"}).
		WhenHandlerReturns("lend:blue", refuse("taken")).WhenHandlerReturns("lend:red", refuse("broken")).
		ThenSends(closeRental{Why: []saga.Cause{first}}).ThenCause(first)
}

func TestChildPassesItsResultsAndItsCause(t *testing.T) {
	t.Parallel()
	type tour struct {
		Shops map[string]rental
		Why   []saga.Cause
	}
	const shop = "north: 1"
	want := saga.Cause{Kind: saga.CauseRefusal, Step: "lend", Child: shop, Item: "blue", Code: "taken"}
	sagatest.For(t, saga.Define(saga.Process[tour]{
		Name: "tour", Version: 1, Events: rentalEvents,
		Start: saga.StartOn(func(e saga.Event[rentalAsked]) tour {
			return tour{Shops: map[string]rental{shop: {Bikes: e.Payload.Bikes}}}
		}),
		Steps: []saga.Step[tour]{{
			Name: "shop", Each: func(tour) []string { return []string{shop} },
			Do: saga.Child(func(t *tour) *map[string]rental { return &t.Shops }, rentalProcess().Steps),
		}},
		OnCompensation: func(t tour, c saga.Cause) tour { return tour{t.Shops, append(t.Why, c)} },
		Compensated:    saga.Send(func(t tour) (string, closeRental) { return "desk", closeRental{Why: t.Why} }),
	})).When(rentalAsked{[]string{"red", "blue"}}).ThenSends(lendBike{"red"}, lendBike{"blue"}).
		WhenCommandReturns("lend:north%3A 1:red", 7).WhenHandlerReturns("lend:north%3A 1:blue", bus.Refuse("taken", errors.New("taken"))).
		ThenSends(takeBackBike{7}).WhenReply("lend:north%3A 1:red", saga.ReplyDone).
		ThenSends(closeRental{Why: []saga.Cause{want}}).ThenCause(want)
}
