package docs

import (
	"context"
	"errors"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestEveryWayToRegisterACommand(t *testing.T) {
	t.Parallel()
	// region aggregate
	type Hold struct{ Resource, Trip string }
	// endregion

	// region function
	type Free struct{ Resource, Trip string }
	// endregion

	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		resources := daybook.Aggregate(app, ResourceType)
		// region with
		rename := eventstore.RenameField(1, "Journey", "Trip")
		daybook.CommandWith(app, "resource.release", resources, Release.Decide, bus.Upcasters(rename))
		// endregion

		// region addressed
		bus.HandleAddressed(app.Bus(), bus.TypeOf[Reserve]("resource.reserve"), resources, Reserve.Decide)
		// endregion

		// region aggregate
		bus.HandleAggregate(app.Bus(), bus.TypeOf[Hold]("resource.hold"), resources,
			func(c Hold) string { return c.Resource },
			func(c Hold, holder string) ([]HolderChanged, error) { return Reserve{c.Trip}.Decide(holder) })
		// endregion

		// region function
		bus.Handle(app.Bus(), bus.TypeOf[Free]("resource.free"), func(ctx context.Context, c Free) (bus.Reply, error) {
			result, err := resources.Handle(ctx, c.Resource, Release{c.Trip}.Decide)
			return bus.Reply{Token: result.Token}, err
		})
		// endregion
	})
	// Each reservation succeeds only if the command before it has freed the seat.
	for _, command := range []any{Reserve{"7"}, Release{"7"}, Hold{"12A", "8"}, Free{"12A", "8"}, Hold{"12A", "9"}} {
		_, err := app.Send(t.Context(), "12A", command)
		livetest.Check(t, err)
	}
	if _, err := app.Send(t.Context(), "12A", Reserve{"10"}); !errors.Is(err, ErrTaken) {
		t.Errorf("reserve a held seat: %v, want %v", err, ErrTaken)
	}
}
