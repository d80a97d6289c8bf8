package bus_test

import (
	"context"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/buses"
)

func TestReplyHasTheTokenOfWhatWasDecidedOn(t *testing.T) {
	t.Parallel()
	type (
		lit   struct{}
		light struct{}
	)
	store, elsewhere := memory.New(memory.Config{}), memory.New(memory.Config{})
	lamp := aggregate.Define("lamp", func(bool, lit) bool { return true }, eventstore.NewCatalog(eventstore.TypeOf[lit]("lamp.lit")))
	decide := func(on bool) ([]lit, error) {
		if on {
			return nil, nil
		}
		return []lit{{}}, nil
	}
	others := aggregate.NewRepository(elsewhere, lamp)
	if _, err := others.Handle(t.Context(), "1", decide); err != nil {
		t.Fatal(err)
	}
	b := buses.New(buses.Config{}, bus.Idempotent(store))
	var result aggregate.Result[bool]
	bus.Handle(b, bus.TypeOf[light]("lamp.light"), func(ctx context.Context, _ light) (_ bus.Reply, err error) {
		if _, err = others.Load(ctx, "1"); err == nil {
			result, err = aggregate.NewRepository(store, lamp).Handle(ctx, "1", decide)
		}
		return bus.Reply{}, err
	})
	want := ""
	for _, key := range []string{"first", "first", "second", "second"} {
		reply, err := b.Send(t.Context(), light{}, bus.WithKey(key))
		if want == "" {
			want = result.Token.String()
		}
		if written := key == "first"; err != nil || reply.Token.String() != want || reply.Written != written || result.Token.IsZero() == written {
			t.Errorf("%s click: got %+v, %v and the result %+v; want the token %s", key, reply, err, result, want)
		}
	}
}
