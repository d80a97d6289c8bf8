package protobuf_test

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/protobuf"
	"github.com/daybook-go/daybook/eventstore/protobuf/testdata/finepb"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// An aggregate of an App stores a generated message as its event.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		events := eventstore.NewCatalog(eventstore.TypeOf[*finepb.Paid]("fine.paid", eventstore.EncodedAs(protobuf.Codec)))

		type Pay struct{ Cents int64 }
		evolve := func(paid int64, e *finepb.Paid) int64 { return paid + e.GetCents() }
		decide := func(c Pay, _ int64) ([]*finepb.Paid, error) { return []*finepb.Paid{{Cents: c.Cents}}, nil }

		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		fines := daybook.Aggregate(app, aggregate.Define("fine", evolve, events))
		daybook.Command(app, "fine.pay", fines, decide)
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		if _, err := app.Send(ctx, "7", Pay{Cents: 3500}); err != nil {
			return err
		}
		fine, err := fines.Load(ctx, "7")
		if err != nil {
			return err
		}
		fmt.Println("paid:", fine.State)
		return nil
	})
	// Output: paid: 3500
}
