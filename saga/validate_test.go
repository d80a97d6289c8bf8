package saga_test

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/saga"
)

type foreign struct{}

type dropped struct {
	Kept int
	Lost int `msgpack:"-"`
}

type unstorable struct{ F func() }

func TestValidateProcess(t *testing.T) {
	t.Parallel()
	none := saga.Command[shop]{}
	type process = saga.Process[shop]
	for _, test := range []struct {
		step   string
		change func(p *process)
		texts  []string // expected in the single error, including its remedy
	}{
		{"", func(p *process) { p.Name = "Check out" }, []string{`"Check out" is invalid`, "starting with a letter"}},
		{"", func(p *process) { p.Name = "a-replies" }, []string{"reserved for the reply consumers of sagas"}},
		{"", func(p *process) { p.Version = 0 }, []string{"field Version: 0", "from 1"}},
		{"", func(p *process) { p.Start = saga.Start[shop]{} }, []string{"field Start is empty", "StartOn"}},
		{"", func(p *process) { p.Start = saga.StartOn(func(saga.Event[foreign]) shop { return shop{} }) }, []string{"foreign is not in Events", "TypeOf"}},
		{"", func(p *process) { p.Start = saga.StartOn[shop, orderPlaced](nil) }, []string{"Start: saga_test.orderPlaced has no function"}},
		{"", func(p *process) { p.Start = saga.StartOnAny(p.Start, p.Start) }, []string{"orderPlaced is listed twice"}},
		{"", func(p *process) { p.Start = saga.StartOnKey(begin, saga.Key[orderPlaced]{}) }, []string{"the key of saga_test.orderPlaced has no function", "KeyOf"}},
		{"", func(p *process) { p.Steps = nil }, []string{"field Steps is empty"}},
		{"", func(p *process) { p.UndoDeadline = -1 }, []string{"field UndoDeadline: -1ns"}},
		{"", func(p *process) { p.UndoRetry.Attempts = -1 }, []string{"field UndoRetry: ", "Attempts: -1"}},
		{"", func(p *process) { p.Completed = saga.Send(func(shop) (string, *foreign) { return "", nil }) }, []string{"Completed", "not a named struct"}},
		{"", func(p *process) { p.Compensated = saga.Send[shop, foreign](nil) }, []string{"Compensated: Send has no function"}},

		{"Reserve", func(p *process) { p.Steps[0].Name = "Reserve" }, []string{`"Reserve" is invalid`}},
		{"completed", func(p *process) { p.Steps[0].Name = "completed" }, []string{"reserved for the final command"}},
		{"hand-over", func(p *process) { p.Steps[0].Name = "hand-over" }, []string{"is used twice"}},
		{"reserve-stock", func(p *process) { p.Steps[0].Do = none }, []string{"field Do is empty", "saga.Send"}},
		{"reserve-stock", func(p *process) { p.Steps[0].Do = saga.Send[shop, foreign](nil) }, []string{"Send has no function"}},
		{"reserve-stock", func(p *process) { p.Steps[0].Undo, p.Steps[0].Deadline = none, 0 }, []string{"neither Undo nor NothingToUndo", "make it the Pivot"}},
		{"reserve-stock", func(p *process) { p.Steps[0].NothingToUndo = "no" }, []string{"both Undo and NothingToUndo"}},
		{"hand-over", func(p *process) { p.Steps[2].Deadline = time.Hour }, []string{"Deadline and no Undo", "set Undo, or leave Deadline out"}},
		{"mail", func(p *process) { p.Steps[3].Together[1].Deadline = time.Hour }, []string{"Deadline and no Undo", "say in NothingToUndo"}},
		{"reserve-stock", func(p *process) { p.Steps[0].Deadline = -1 }, []string{"field Deadline"}},
		{"mail", func(p *process) { p.Steps[3].Together[1].Refused = answers{saga.On(unchanged[noCarrier])} }, []string{"can be refused after the pivot", "before the pivot"}},
		{"reserve-stock", func(p *process) { p.Steps[0].Retry.Forever = true }, []string{"Forever before the pivot", "set Attempts"}},
		{"mail", func(p *process) { p.Steps[3].Together[1].Retry.Attempts = 2 }, []string{"both Attempts and Forever"}},
		{"take-payment", func(p *process) { p.Steps[1].Retry = saga.Retry{Base: time.Hour, Cap: time.Second} }, []string{"field Retry: Cap: 1s is below Base"}},
		{"hand-over", func(p *process) { p.Steps[1].Pivot = true; p.Steps[2].Refused = nil }, []string{"an earlier step is already the pivot"}},
		{"invoice", func(p *process) { p.Steps[2].Pivot = false; p.Steps[2].NothingToUndo = "no"; pivotInGroup(p, true) }, []string{"inside a group", "after the group tell"}},
		{"tell", func(p *process) { p.Steps[3].Together = steps{} }, []string{"Together is empty"}},
		{"tell", func(p *process) { p.Steps[3].Do = p.Steps[0].Do }, []string{"may set only Name, If and Together"}},
		{"tell", func(p *process) { p.Steps[3].Pivot, p.Steps[2].Pivot, p.Steps[2].NothingToUndo = true, false, "no" }, []string{"does not complete atomically"}},
		{"mail", func(p *process) { p.Steps[3].Together[1] = saga.Step[shop]{Name: "mail", Together: steps{}} }, []string{"groups cannot be nested"}},

		{"reserve-stock", func(p *process) { p.Steps[0].Succeeded = answers{{}} }, []string{"field Succeeded has a zero value"}},
		{"reserve-stock", func(p *process) { p.Steps[0].Succeeded = answers{saga.On[shop, stockReserved](nil)} }, []string{"has no function"}},
		{"reserve-stock", func(p *process) { p.Steps[0].Succeeded = answers{saga.On(unchanged[foreign])} }, []string{"foreign is not in Events"}},
		{"reserve-stock", func(p *process) { p.Steps[0].Refused = p.Steps[0].Succeeded }, []string{"listed twice among the step's answers"}},
		{"reserve-stock", func(p *process) { p.Steps[0].Succeeded = nil }, []string{"has Refused or Failed and no Succeeded"}},
		{"take-payment", func(p *process) { p.Steps[1].Succeeded = answers{saga.OnKey(saga.Key[paymentTaken]{}, shop.paid)} }, []string{"the key of saga_test.paymentTaken has no function"}},
		{"hand-over", func(p *process) { p.Steps[2].Succeeded = p.Steps[1].Succeeded }, []string{`also answers step "take-payment" by key`, "use On in one"}},
	} {
		d := checkoutWith(test.change)
		err := d.Validate()
		fault := (*saga.DefinitionError)(nil)
		if !errors.As(err, &fault) {
			t.Errorf("%v: got no DefinitionError", test.texts)
			continue
		}
		if fault.Step != test.step || fault.Remedy == "" || strings.Contains(err.Error(), "\n") {
			t.Errorf("%v: got step %q and error %v, want one error for the test's step, with a remedy", test.texts, fault.Step, err)
		}
		for _, want := range test.texts {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("want %q in %q", want, err)
			}
		}
		if _, err := flow.PartsOf(d); err == nil {
			t.Errorf("%v: Parts returned no error", test.texts)
		}
	}
}

// pivotInGroup sets Pivot on the first member of the group.
func pivotInGroup(p *saga.Process[shop], pivot bool) {
	g := saga.Step[shop]{Name: "tell", Together: append(steps{}, p.Steps[3].Together...)}
	for n := range g.Together {
		g.Together[n].Retry, g.Together[n].NothingToUndo = saga.Retry{}, "no"
	}
	g.Together[0].Pivot = pivot
	p.Steps[3] = g
}

func TestValidateReportsAllErrors(t *testing.T) {
	t.Parallel()
	err := checkoutWith(func(p *saga.Process[shop]) { p.Name, p.Version, p.Steps[0].Name = "", 0, "" }).Validate()
	if got := strings.Count(err.Error(), "saga: define"); got != 3 {
		t.Errorf("got %d errors, want 3: %v", got, err)
	}
}

func TestValidateState(t *testing.T) {
	t.Parallel()
	for text, d := range map[string]saga.Definition{
		"dropped.Lost":     stateOf[dropped](),
		"cannot be stored": stateOf[unstorable](),
		"is not a struct":  stateOf[int](),
	} {
		if err := d.Validate(); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("want %q, got %v", text, err)
		}
	}
	if err := stateOf[struct {
		At   time.Time
		List map[string][]privateField
	}]().Validate(); err != nil {
		t.Error(err)
	}
}

// privateField has an unexported field that is not stored.
type privateField struct {
	X     int
	cache int `msgpack:"-"`
}

var _ = privateField{}.cache

func stateOf[S any]() saga.Definition {
	return saga.Define(saga.Process[S]{
		Name: "s", Version: 1, Events: shopEvents,
		Start: saga.StartOn(func(saga.Event[orderPlaced]) S { var s S; return s }),
		Steps: []saga.Step[S]{{
			Name: "a", NothingToUndo: "no", Do: saga.Send(func(S) (string, tell) { return "", tell{} }),
		}},
	})
}

func TestValidateOtherKinds(t *testing.T) {
	t.Parallel()
	when := saga.When(func(saga.Event[orderPlaced]) (string, tell) { return "", tell{} })
	react := func(r ...saga.Reaction[parcel]) saga.Definition {
		f := parcelFlow()
		f.Reactions = r
		return saga.Define(f)
	}
	for text, d := range map[string]saga.Definition{
		"Define was given nil":             saga.Define(nil),
		"field Events is nil":              saga.After("a", time.Second, nil, when, saga.Unless()),
		"the delay 0s is not positive":     saga.After("a", 0, shopEvents, when, saga.Unless()),
		"field Spread: -1ns is negative":   saga.After("a", 1, shopEvents, when, saga.Unless(), saga.Spread(-1)),
		"one command":                      saga.After("a", 1, shopEvents, saga.WhenEach(func(saga.Event[orderPlaced], func(string, any)) {}), saga.Unless()),
		"Unless has a nil key":             saga.After("a", 1, shopEvents, when, saga.Unless(nil)),
		"both starts and cancels":          saga.After("a", 1, shopEvents, when, saga.Unless(saga.KeyOf(func(saga.Event[orderPlaced]) string { return "" }))),
		"foreign is not in Events":         saga.After("a", 1, shopEvents, when, saga.Unless(saga.KeyOf(func(saga.Event[foreign]) string { return "" }))),
		"the reactor has no triggers":      saga.NewReactor("r", shopEvents),
		"field when has a zero value":      saga.NewReactor("r", shopEvents, saga.Trigger{}),
		"field when: the trigger":          saga.NewReactor("r", shopEvents, saga.When[orderPlaced, tell](nil)),
		"not a named struct":               saga.NewReactor("r", shopEvents, saga.When(func(saga.Event[orderPlaced]) (string, int) { return "", 1 })),
		"field Reactions is empty":         react(),
		"field Reactions has a zero value": react(saga.Reaction[parcel]{}),
		"a reaction has no function":       react(saga.ReactReply[parcel](nil)),
		`"" is not a valid timer name`:     react(saga.ReactTimer("", parcel.remind)),
		"Reactions: the key of saga_t":     react(saga.ReactKey(saga.Key[paymentTaken]{}, parcel.paidBack)),
	} {
		if err := d.Validate(); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("want %q, got %v", text, err)
		}
		d.Diagram() // must not panic for an invalid definition
	}
	for _, d := range []saga.Definition{checkoutDefinition, parcelDefinition, cancelUnpaid, processWithGroup()} {
		if err := d.Validate(); err != nil {
			t.Error(err)
		}
	}
	if checkoutDefinition.Name() != "checkout" || checkoutDefinition.Version() != 1 {
		t.Error("got another name or version, want checkout version 1")
	}
}

// silentSender declares nothing about any command.
type silentSender struct{ sagamanager.Sender }

func (silentSender) Undeclared() map[reflect.Type]string { return nil }
func (silentSender) ResultOf(reflect.Type) reflect.Type  { return nil }

func TestValidateVersions(t *testing.T) {
	t.Parallel()
	f := parcelFlow()
	f.Name, f.Version = "checkout", 2
	other := saga.Process[parcel]{
		Name: "checkout", Version: 2, Events: shopEvents, Start: saga.StartOn(startParcel),
		Steps: []saga.Step[parcel]{{Name: "a", NothingToUndo: "no", Do: saga.Send(func(parcel) (string, tell) { return "", tell{} })}},
	}
	for text, d := range map[string]saga.Definition{
		`define "checkout" version 2: its kind is "flow", but the kind of version 1 is "process": give one of them another name`: saga.Define(f),
		"another definition has the same name and version":                                                                       checkoutDefinition,
		"": saga.Define(other), // only the state type differs
	} {
		// The invalid setting ends New after its checks.
		_, err := sagamanager.New(nil, nil, silentSender{}, sagamanager.Config{Attempts: -1}, checkoutDefinition, d)
		fault := (*saga.DefinitionError)(nil)
		if found := errors.As(err, &fault); found != (text != "") || !strings.Contains(err.Error(), text) {
			t.Errorf("want %q, got %v", text, err)
		}
	}
}
