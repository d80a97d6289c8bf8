package bus_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"
	_ "time/tzdata" // the machine may have no zones

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/buses"
)

var builtinCodecs = []eventstore.Codec{eventstore.Msgpack, eventstore.JSON, eventstore.MsgpackJSONTags}

// answeringBus returns a bus whose handler answers a C with the result of answer.
func answeringBus[C any](codec eventstore.Codec, answer func(C) string) *bus.Bus {
	b := buses.New(buses.Config{})
	bus.Handle(b, bus.TypeOf[C]("book", bus.EncodedAs(codec)), func(_ context.Context, c C) (bus.Reply, error) {
		return bus.Reply{Result: answer(c)}, nil
	})
	return b
}

func TestStoredCommandKeepsTheZonesOfItsTimes(t *testing.T) {
	type booking struct {
		At   time.Time
		Due  *time.Time
		ByID map[string][]time.Time
	}
	zone := func(name string) *time.Location {
		loc, err := time.LoadLocation(name)
		if err != nil {
			t.Fatal(err)
		}
		return loc
	}
	decide := func(c booking) (text string) {
		for _, at := range append([]time.Time{c.At, *c.Due}, c.ByID["a"]...) {
			text += fmt.Sprintln(at.Year(), at.Format(time.RFC3339Nano), at.AddDate(0, 6, 0).Format(time.RFC3339))
		}
		return text
	}
	for _, loc := range []*time.Location{time.UTC, time.Local, time.FixedZone("", 3600), time.FixedZone("CET", 3600), zone("Europe/Berlin"), zone("Europe/London"), zone("America/St_Johns")} {
		at := time.Date(2027, 1, 1, 0, 30, 0, 7, loc)
		command := booking{at, new(at.Add(time.Hour).In(zone("Africa/Lagos"))), map[string][]time.Time{"a": {{}, at.Add(time.Minute).UTC(), at}}}
		for _, codec := range builtinCodecs {
			b := answeringBus(codec, decide)
			sent, err := b.Send(t.Context(), command)
			if err != nil {
				t.Fatal(err)
			}
			stored, err := b.Prepare(t.Context(), command)
			if err != nil {
				t.Fatal(err)
			}
			if queued, err := b.Dispatch(t.Context(), stored); err != nil || queued.Result != sent.Result || sent.Result != decide(command) {
				t.Errorf("%s in %s: sent\n%vqueued\n%v%v", codec.ContentType(), loc, sent.Result, queued.Result, err)
			}
		}
	}
}

func TestOldCodeRefusesAStoredCommandWhoseNewFieldItNeeds(t *testing.T) {
	type oldPayment struct{ Cents int64 }
	type payment struct {
		Cents  int64
		DryRun bool   `oldcode:"wait"`
		Note   string `oldcode:"ignore"`
	}
	for _, codec := range builtinCodecs {
		old, current := answeringBus(eventstore.Msgpack, func(oldPayment) string { return "paid" }), answeringBus(codec, func(payment) string { return "" })
		for _, command := range []payment{{Cents: 5, Note: "tea"}, {Cents: 5, DryRun: true}} {
			stored, err := current.Prepare(t.Context(), command)
			if err != nil {
				t.Fatal(err)
			}
			if reply, err := old.Dispatch(t.Context(), stored); errors.Is(err, eventstore.ErrNewerVersion) != command.DryRun || (reply.Result == "paid") == command.DryRun {
				t.Errorf("%s: %+v: got %v, %v", codec.ContentType(), command, reply.Result, err)
			}
		}
	}
}

// A key is compared without the zones and the list of needed fields, which only a stored command has.
func TestSentAndStoredCommandsShareAKey(t *testing.T) {
	type booking struct {
		At  time.Time
		Fee int64  `oldcode:"wait"`
		ID  string `daybook:"id"`
	}
	command := booking{At: time.Date(2027, 1, 1, 0, 30, 0, 0, time.FixedZone("", 3600)), Fee: 30}
	f := newFixture(t, buses.Config{}, idempotent)
	bus.Handle(f.Bus, bus.TypeOf[booking]("book"), func(ctx context.Context, c booking) (bus.Reply, error) {
		_, err := f.tills.Handle(ctx, "1", payIn{Cents: 1}.Decide)
		return bus.Reply{Result: c.ID}, err
	})
	send := func(key string) (bus.Reply, error) { return f.Send(t.Context(), command, bus.WithKey(key)) }
	dispatch := func(key string) (bus.Reply, error) {
		stored, err := f.Prepare(t.Context(), command, bus.WithKey(key))
		if err != nil {
			t.Fatal(err)
		}
		return f.Dispatch(t.Context(), stored)
	}
	for key, attempts := range map[string][2]func(string) (bus.Reply, error){"sent first": {send, dispatch}, "stored first": {dispatch, send}} {
		first, err := attempts[0](key)
		if err != nil {
			t.Fatal(err)
		}
		if again, err := attempts[1](key); err != nil || !again.Repeated || again.Result != first.Result {
			t.Errorf("%s: got %+v, %v, want the first reply %+v", key, again, err, first)
		}
	}
}
