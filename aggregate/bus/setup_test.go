package bus_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/buses"
)

type (
	withInterface struct{ Any any }
	withHidden    struct{ hidden int }
	withChannel   struct{ Wait chan int }
	withPath      struct {
		ID    string `json:"-"`
		Cents int
	}
	withSecret struct {
		Note string `msgpack:"-"`
	}
	withNested struct{ Lines []map[string]*withPath }
	withEmbed  struct {
		hidden `json:"-"`
		Cents  int
	}
	hidden   struct{ ID string }
	withMemo struct {
		At    time.Time `msgpack:"-" json:"at"`
		cache int       `json:"-"`
		next  *withMemo `json:"-"`
		Own   ownJSON
	}
	ownJSON struct {
		ID string `json:"-"`
	}
)

func (o ownJSON) MarshalJSON() ([]byte, error) { return json.Marshal(o.ID) }

func (o *ownJSON) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, &o.ID) }

// TypeOf ignores the tag "-" of other codecs, on unexported fields, and in types that marshal themselves.
func TestTypeOfAllowsHarmlessExclusions(t *testing.T) {
	_ = withMemo{cache: 1, next: nil}
	bus.TypeOf[withMemo]("x", bus.EncodedAs(eventstore.JSON))
	bus.TypeOf[withPath]("x")
	bus.TypeOf[withNested]("x")
	bus.TypeOf[withSecret]("x", bus.EncodedAs(eventstore.JSON))
}

func noopHandler[C any](context.Context, C) (bus.Reply, error) { return bus.Reply{}, nil }

func tillID(c payIn) string { return c.Till }

// Each configuration mistake panics with a message that names the problem or its remedy.
func TestSetupMistakesPanic(t *testing.T) {
	_ = withHidden{hidden: 1}
	fresh := func() *bus.Bus { return buses.New(buses.Config{}) }
	tills := newFixture(t, buses.Config{}, noMiddleware).tills
	for name, tc := range map[string]struct {
		do   func()
		want string
	}{
		"empty name":           {func() { bus.TypeOf[payIn]("") }, "is empty"},
		"name in capitals":     {func() { bus.TypeOf[payIn]("Till.PayIn") }, "lower-case"},
		"name ending in a dot": {func() { bus.TypeOf[payIn]("till.") }, "lower-case"},
		"long name":            {func() { bus.TypeOf[payIn](strings.Repeat("x", 129)) }, "129 bytes"},
		"pointer":              {func() { bus.TypeOf[*payIn]("x") }, "name the struct itself"},
		"no struct":            {func() { bus.TypeOf[int]("x") }, "declare one"},
		"unnamed struct":       {func() { bus.TypeOf[struct{}]("x") }, "declare one"},
		"interface":            {func() { bus.TypeOf[event]("x") }, "declare one"},
		"field of any type":    {func() { bus.TypeOf[withInterface]("x") }, "field Any"},
		"unexported field":     {func() { bus.TypeOf[withHidden]("x", bus.EncodedAs(eventstore.JSON)) }, "hidden"},
		"channel":              {func() { bus.TypeOf[withChannel]("x") }, "field Wait"},
		"field left out": {func() { bus.TypeOf[withPath]("x", bus.EncodedAs(eventstore.JSON)) },
			"field withPath.ID: its tag `json:\"-\"` excludes it from storage and from the comparison of repeated requests: name the field in the tag, or remove EncodedAs"},
		"field left out by msgpack": {func() { bus.TypeOf[withSecret]("x") }, "field withSecret.Note: its tag `msgpack:\"-\"`"},
		"nested field left out":     {func() { bus.TypeOf[withNested]("x", bus.EncodedAs(eventstore.JSON)) }, "field withNested.Lines[][].ID"},
		"embedded fields left out":  {func() { bus.TypeOf[withEmbed]("x", bus.EncodedAs(eventstore.JSON)) }, "field withEmbed.hidden"},
		"nil codec":                 {func() { bus.TypeOf[payIn]("x", bus.EncodedAs(nil)) }, "codec is nil"},
		"nil target":                {func() { bus.TypeOf[payIn]("x", bus.Target[payIn](nil)) }, "Target has no function"},
		"target of another type":    {func() { bus.TypeOf[payIn]("x", bus.Target(func(payOut) string { return "" })) }, "bus_test.payOut"},
		"nil middleware":            {func() { buses.New(buses.Config{}, nil) }, "middleware 1 is nil"},
		"middleware that returns nil": {func() {
			buses.New(buses.Config{}, func(bus.Handler) bus.Handler { return nil })
		}, "returned a nil handler"},
		"nil handler": {func() { bus.Handle[payIn](fresh(), payInType, nil) }, "handler is nil"},
		"nil bus":     {func() { bus.Handle(nil, payInType, noopHandler) }, "bus is nil"},
		"no type":     {func() { bus.Handle(fresh(), bus.CommandType[payIn]{}, noopHandler) }, "bus.TypeOf"},
		"one name twice": {func() {
			b := fresh()
			bus.Handle(b, payInType, noopHandler)
			bus.Handle(b, bus.TypeOf[payOut]("till.pay-in"), noopHandler)
		}, "name already has a handler, for bus_test.payIn"},
		"one Go type twice": {func() {
			b := fresh()
			bus.Handle(b, payInType, noopHandler)
			bus.Handle(b, bus.TypeOf[payIn]("till.other"), noopHandler)
		}, `Go type already has a handler, as "till.pay-in"`},
		"nil repository": {func() {
			bus.HandleAggregate(fresh(), payInType, (*aggregate.Repository[till, event])(nil), tillID, payIn.Decide)
		}, "repository is nil"},
		"nil id":      {func() { bus.HandleAggregate(fresh(), payInType, tills, nil, payIn.Decide) }, "id is nil"},
		"nil decide":  {func() { bus.HandleAggregate(fresh(), payInType, tills, tillID, nil) }, "payIn.Decide"},
		"nil store":   {func() { bus.Idempotent(nil) }, "store is nil"},
		"nil gate":    {func() { bus.Admit(nil) }, "gate is nil"},
		"nil check":   {func() { bus.Authorize(nil) }, "check is nil"},
		"nil trace":   {func() { bus.Trace(nil) }, "begin is nil"},
		"nil refusal": {func() { bus.Log(nil, nil) }, "refusals is nil"},
	} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				text := fmt.Sprint(recover())
				if !strings.HasPrefix(text, "bus: ") || !strings.Contains(text, tc.want) {
					t.Fatalf("got panic %q, want the package prefix and %q", text, tc.want)
				}
			}()
			tc.do()
		})
	}
}

func TestTargetOptionOverridesStream(t *testing.T) {
	f := newFixture(t, buses.Config{}, noMiddleware)
	type move struct{ From, To string }
	bus.HandleAggregate(f.Bus, bus.TypeOf[move]("till.move", bus.Target(func(c move) string { return "all-moves" })), f.tills,
		func(c move) string { return c.From }, func(move, till) ([]event, error) { return nil, nil })
	c, err := f.Encode(move{"1", "2"})
	if err != nil || c.Target != "all-moves" {
		t.Fatalf("got target %q, %v; want all-moves", c.Target, err)
	}
	if c, err = f.Encode(anything{}); err != nil || c.Target != "" {
		t.Fatalf("got target %q, %v; want none", c.Target, err)
	}
}

// Handlers may be added while commands are sent.
func TestHandleWhileSending(t *testing.T) {
	f := newFixture(t, buses.Config{}, noMiddleware)
	done := make(chan struct{})
	go func() {
		defer close(done)
		bus.Handle(f.Bus, bus.TypeOf[probe]("test.probe"), noopHandler)
	}()
	for range 100 {
		if _, err := f.Send(t.Context(), payIn{"1", 1}); err != nil {
			t.Fatal(err)
		}
	}
	<-done
	if _, err := f.Send(t.Context(), probe{}); err != nil {
		t.Fatal(err)
	}
}

func TestJSONTagsCannotDropACommandField(t *testing.T) {
	t.Parallel()
	type withdraw struct {
		Account string `json:"-"`
	}
	defer func() {
		if text := fmt.Sprint(recover()); !strings.Contains(text, "field withdraw.Account") {
			t.Errorf("got %s, want a panic that names the field", text)
		}
	}()
	bus.TypeOf[withdraw]("withdraw", bus.EncodedAs(eventstore.MsgpackJSONTags))
}
