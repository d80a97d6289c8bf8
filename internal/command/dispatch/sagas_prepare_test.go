package dispatch

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Prepare rejects a command that the outbox would reject, so a mistake in a saga is found before anything is written.
func TestSagaSenderRejectsUnstorableCommands(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newSagaFixture(t)
	type free struct{ A []byte }
	bus.Handle(f.bus, bus.TypeOf[free]("till.free"), func(context.Context, free) (bus.Reply, error) { return bus.Reply{}, nil })
	for name, test := range map[string]struct {
		to            string
		payload       any
		field, reason string
	}{
		"long":                   {strings.Repeat("x", 600), free{}, "Command.Target", "600 bytes, more than 512"},
		"zero byte":              {"a\x00b", free{}, "Command.Target", "zero byte"},
		"invalid UTF-8":          {"a\xffb", free{}, "Command.Target", "UTF-8"},
		"long target in payload": {"", add{strings.Repeat("x", 600), 1}, "Command.Target", "605 bytes"},
		"large":                  {"a", free{make([]byte, 64<<20)}, "Command.Data", "64 MiB"},
	} {
		var invalid *eventstore.InvalidError
		_, err := f.sender.Prepare(t.Context(), test.to, test.payload)
		if !errors.As(err, &invalid) || invalid.Field != test.field || !strings.Contains(invalid.Reason, test.reason) || invalid.Value == "" ||
			invalid.Remedy == "" || strings.Contains(invalid.Remedy, "event") {
			t.Errorf("%s: got %v, want an InvalidError for %s with %q", name, err, test.field, test.reason)
		}
	}
	for _, to := range []string{"", strings.Repeat("x", 512)} {
		c, err := f.sender.Prepare(t.Context(), to, free{})
		if err != nil {
			t.Fatal(err)
		}
		c.ID = uuid.New()
		f.enqueue(c)
	}
}

// Knows reports an unregistered command type without needing a value of it.
func TestSagaSenderKnowsItsCommands(t *testing.T) {
	t.Parallel()
	f := newSagaFixture(t)
	if err := f.sender.Knows(reflect.TypeFor[add]()); err != nil {
		t.Error(err)
	}
	type late struct{ N int }
	if err := f.sender.Knows(reflect.TypeFor[late]()); !errors.Is(err, bus.ErrUnknownCommand) || !strings.Contains(err.Error(), "dispatch.late: register one with bus.Handle") {
		t.Errorf("got %v, want ErrUnknownCommand with a remedy", err)
	}
	if err := f.sender.Knows(reflect.TypeFor[*add]()); !errors.Is(err, bus.ErrUnknownCommand) || !strings.Contains(err.Error(), "not a pointer") {
		t.Errorf("got %v, want ErrUnknownCommand that mentions the pointer", err)
	}
	bus.Handle(f.bus, bus.TypeOf[late]("till.late"), func(context.Context, late) (bus.Reply, error) { return bus.Reply{}, nil })
	if err := f.sender.Knows(reflect.TypeFor[late]()); err != nil {
		t.Error(err)
	}
}
