package bus_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

type (
	oldLine struct {
		Product string
		Count   int
	}
	oldOrder struct {
		Customer string `privacy:"subject"`
		Email    string `privacy:"personal"`
		Note     string
		Limit    *int
		Stock    map[string]int
		Lines    []oldLine
		ByName   map[string]oldLine
		Gift     *oldLine
		Spare    oldLine
		Ticket   uuid.UUID `daybook:"id"`
	}
	newLine struct {
		Product  string
		Discount int
		Count    int
	}
	// newOrder has new fields at its start, in its middle, at its end and in its lines.
	newOrder struct {
		DryRun   bool
		Customer string `privacy:"subject"`
		Email    string `privacy:"personal"`
		Phone    string `privacy:"personal"`
		Note     string
		Limit    *int
		Stock    map[string]int
		Lines    []newLine
		ByName   map[string]newLine
		Gift     *newLine
		Spare    newLine
		Ticket   uuid.UUID `daybook:"id"`
		Due      time.Time
	}
)

func firstOrder() oldOrder {
	tea := oldLine{"tea", 2}
	return oldOrder{
		Customer: "ada", Email: "ada@example.com", Stock: map[string]int{"tea": 1},
		Lines: []oldLine{tea, {"cake", 0}}, ByName: map[string]oldLine{"a": tea, "b": {}}, Gift: &tea,
	}
}

func sameOrder() newOrder {
	tea := newLine{Product: "tea", Count: 2}
	return newOrder{
		Customer: "ada", Email: "ada@example.com", Stock: map[string]int{"tea": 1},
		Lines: []newLine{tea, {Product: "cake"}}, ByName: map[string]newLine{"a": tea, "b": {}}, Gift: &tea,
	}
}

// otherOrders differ from sameOrder in one value each.
var otherOrders = map[string]func(*newOrder){
	"a new field":           func(o *newOrder) { o.DryRun = true },
	"a new field of a line": func(o *newOrder) { o.Lines[1].Discount = 1 },
	"a new personal field":  func(o *newOrder) { o.Phone = "1" },
	"a personal value":      func(o *newOrder) { o.Email = "bob@example.com" },
	"a moved value":         func(o *newOrder) { o.Phone, o.Email = o.Email, "" },
	"a pointer to zero":     func(o *newOrder) { o.Limit = new(0) },
	"an entry with zero":    func(o *newOrder) { o.Stock["cake"] = 0 },
	"a zero line":           func(o *newOrder) { o.Lines = append(o.Lines, newLine{}) },
}

// release returns a bus whose command "order" has the type C. Its handler writes to the stream of the command's ticket,
// and returns that ticket.
func release[C any](store *memory.Store, ticket func(C) uuid.UUID, opts ...bus.TypeOption) *bus.Bus {
	b, tills := buses.New(buses.Config{}, bus.Idempotent(store)), aggregate.NewRepository(store, tillType)
	bus.Handle(b, bus.TypeOf[C]("order", opts...), func(ctx context.Context, c C) (bus.Reply, error) {
		result, err := tills.Handle(ctx, ticket(c).String(), payIn{Cents: 1}.Decide)
		return bus.Reply{Result: ticket(c), Repeated: result.Repeated}, err
	})
	return b
}

func releases(opts ...bus.TypeOption) (store *memory.Store, older, newer *bus.Bus) {
	store = memory.New(memory.Config{})
	return store, release(store, func(c oldOrder) uuid.UUID { return c.Ticket }, opts...), release(store, func(c newOrder) uuid.UUID { return c.Ticket }, opts...)
}

func TestRetryInAReleaseWithOtherFields(t *testing.T) {
	t.Parallel()
	for _, codec := range []eventstore.Codec{eventstore.Msgpack, eventstore.JSON, eventstore.MsgpackJSONTags} {
		t.Run(codec.ContentType(), func(t *testing.T) {
			store, older, newer := releases(bus.EncodedAs(codec))
			ctx := t.Context()
			first := map[string]any{}
			for key, send := range map[string]func(bus.SendOption) (bus.Reply, error){
				"old": func(key bus.SendOption) (bus.Reply, error) { return older.Send(ctx, firstOrder(), key) },
				"new": func(key bus.SendOption) (bus.Reply, error) { return newer.Send(ctx, sameOrder(), key) },
			} {
				reply, err := send(bus.WithKey(key))
				wantRepeated(t, false)(reply, err)
				first[key] = reply.Result
			}
			first["0.7"] = storeAsRelease07(t, store, codec, "0.7")

			for key, want := range first {
				fromOlder, olderErr := older.Send(ctx, firstOrder(), bus.WithKey(key))
				fromNewer, newerErr := newer.Send(ctx, sameOrder(), bus.WithKey(key))
				if err := errors.Join(olderErr, newerErr); err != nil || !fromOlder.Repeated || !fromNewer.Repeated || fromOlder.Result != want || fromNewer.Result != want {
					t.Errorf("key %s: got %+v, %+v, %v; want repeats with the ticket %s", key, fromOlder, fromNewer, err, want)
				}
				for name, change := range otherOrders {
					other := sameOrder()
					change(&other)
					if _, err := newer.Send(ctx, other, bus.WithKey(key)); !errors.Is(err, eventstore.ErrReusedKey) {
						t.Errorf("key %s, with %s: got %v, want a reused key", key, name, err)
					}
				}
			}
		})
	}
}

// storeAsRelease07 executes firstOrder with the request and the ticket that release 0.7 made of it.
func storeAsRelease07(t *testing.T, store *memory.Store, codec eventstore.Codec, key string) uuid.UUID {
	t.Helper()
	data, err := personal.Marshal(codec, firstOrder())
	if err != nil {
		t.Fatal(err)
	}
	space := uuid.NewSHA1(uuid.NameSpaceURL, []byte("urn:daybook:command-fields"))
	ticket := uuid.NewHash(sha256.New(), space, []byte("\x00\x00"+key+"\x00order\x00\x00Ticket\x00"+string(personal.Redacted(data))), 8)
	option := aggregate.WithIdempotencyKey(key, aggregate.ForRequest(append([]byte("order\x00"), data...)))
	if _, err := aggregate.NewRepository(store, tillType).Handle(t.Context(), ticket.String(), payIn{Cents: 1}.Decide, option); err != nil {
		t.Fatal(err)
	}
	return ticket
}

func TestRetryInAReleaseThatReordersFields(t *testing.T) {
	t.Parallel()
	type reordered struct {
		Count   int
		Product string
	}
	store := memory.New(memory.Config{})
	older, newer := release(store, func(oldLine) uuid.UUID { return id(1) }), release(store, func(reordered) uuid.UUID { return id(1) })
	wantRepeated(t, false)(older.Send(t.Context(), oldLine{"tea", 2}, bus.WithKey("k")))
	wantRepeated(t, true)(newer.Send(t.Context(), reordered{2, "tea"}, bus.WithKey("k")))
}

// attemptContext returns the context of a new attempt of a retried function.
func attemptContext(ctx context.Context) context.Context {
	return keydetail.WithAttempt(ctx, keydetail.NewAttempt("job", slog.New(slog.DiscardHandler), func() string { return "firing" }))
}

func TestRetriedFunctionInAReleaseWithOtherFields(t *testing.T) {
	t.Parallel()
	for _, opts := range [][]bus.TypeOption{nil, {bus.WithoutKey()}} {
		store := memory.New(memory.Config{})
		older := release(store, func(oldOrder) uuid.UUID { return id(1) }, opts...)
		newer := release(store, func(newOrder) uuid.UUID { return id(1) }, opts...)
		wantRepeated(t, false)(older.Send(attemptContext(t.Context()), firstOrder()))
		wantRepeated(t, true)(newer.Send(attemptContext(t.Context()), sameOrder()))
		wantRepeated(t, false)(newer.Send(attemptContext(t.Context()), sameOrder(), bus.To("new first")))
		wantRepeated(t, true)(older.Send(attemptContext(t.Context()), firstOrder(), bus.To("new first")))
	}
}
