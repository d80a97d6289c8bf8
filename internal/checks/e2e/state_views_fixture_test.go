package e2e_test

import (
	"context"
	"reflect"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

// crateStates precedes crateType, so the order of initialization differs from that of the source.
var crateStates = projection.View[string, crate]{Name: "crates", Version: 1, Folds: projection.StateOf(crateType)}

type crate struct {
	ID, Email string
	Items     map[string]int
	Scans     []time.Time
	Seen      time.Time
	FirstSeen *time.Time
}

type (
	crateAddressed struct {
		Person string `privacy:"subject"`
		Email  string `privacy:"personal"`
	}
	cratePackedV1 struct{ Name string }
	cratePacked   struct{ Item string }
	crateFilled   struct{ First, Second string }
	crateScanned  struct{ At time.Time }
	crateCarried  struct{ Items map[string]int }
	crateSealed   struct{}
)

func (c crate) evolve(event any) crate {
	switch e := event.(type) {
	case crateAddressed:
		c.ID = e.Person
		c.Email = e.Email
	case cratePacked:
		if c.Items == nil {
			c.Items = map[string]int{}
		}
		c.Items[e.Item]++
	case crateScanned:
		if c.FirstSeen == nil {
			c.FirstSeen = &e.At
		}
		if e.At.After(c.Seen) { // a repeated scan would count if Seen lost its nanoseconds
			c.Seen = e.At
			c.Scans = append(c.Scans, e.At)
		}
	case crateCarried:
		c.Items = e.Items
	}
	return c
}

var (
	cratePackedType = eventstore.TypeOf[cratePacked]("crate.packed",
		eventstore.Upcast(1, func(old cratePackedV1) (cratePacked, error) { return cratePacked{old.Name}, nil }))
	crateScans  = eventstore.NewCatalog(eventstore.TypeOf[crateScanned]("crate.scanned"))
	crateEvents = eventstore.Join(crateScans, eventstore.NewCatalog(
		cratePackedType, eventstore.TypeOf[crateAddressed]("crate.addressed"),
		eventstore.TypeOf[crateCarried]("crate.carried"), eventstore.TypeOf[crateSealed]("crate.sealed"),
		eventstore.Split(eventstore.TypeOf[crateFilled]("crate.filled"), func(e crateFilled) ([]any, error) {
			return []any{cratePacked{e.First}, cratePacked{e.Second}}, nil
		}, cratePackedType)))
	formerCrateEvents = eventstore.NewCatalog(eventstore.TypeOf[cratePackedV1]("crate.packed"), eventstore.TypeOf[crateFilled]("crate.filled"))

	crateType  = aggregate.Define("crate", crate.evolve, crateEvents, aggregate.StartsOverAt[crateCarried](), aggregate.ClosedBy[crateSealed]())
	palletType = aggregate.Define("pallet", crate.evolve, crateEvents)

	crateScan = crateScanned{time.Date(2024, 5, 1, 23, 30, 0, 123_456_789, time.UTC)}
)

// decideEach stores each event with a command of its own.
func decideEach[S any](ctx context.Context, t *testing.T, r *aggregate.Repository[S, any], id string, events ...any) {
	t.Helper()
	for _, e := range events {
		_, err := r.Handle(ctx, id, func(S) ([]any, error) { return []any{e}, nil })
		livetest.Check(t, err)
	}
}

func appendFormerCrateEvents(ctx context.Context, t *testing.T, app *daybook.App, stream eventstore.StreamID) {
	t.Helper()
	packed, err := formerCrateEvents.Encode(cratePackedV1{"nail"})
	livetest.Check(t, err)
	filled, err := formerCrateEvents.Encode(crateFilled{"nail", "bolt"})
	livetest.Check(t, err)
	_, err = app.Store().Append(ctx, eventstore.To(stream, eventstore.NoStream, packed, filled))
	livetest.Check(t, err)
}

// wantLoadedRows checks that the view has exactly the states of these aggregates.
func wantLoadedRows(ctx context.Context, t *testing.T, pool *pgxpool.Pool, view projection.View[string, crate], r *aggregate.Repository[crate, any], ids ...string) {
	t.Helper()
	got := map[string]crate{}
	for row, err := range view.All(ctx, pool) {
		livetest.Check(t, err)
		got[row.Key] = row.State
	}
	want := map[string]crate{}
	for _, id := range ids {
		loaded, err := r.Load(ctx, id)
		livetest.Check(t, err)
		want[id] = loaded.State
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the rows of %s are\n%+v, want\n%+v", view.Name, got, want)
	}
}
