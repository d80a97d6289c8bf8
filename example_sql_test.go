package daybook_test

import (
	"context"
	"fmt"
	"log"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

type PermitIssued struct {
	District string
	Fee      int64
}

type Permit struct{}

var PermitType = aggregate.Define("permit", func(p Permit, _ PermitIssued) Permit { return p },
	eventstore.NewCatalog(eventstore.TypeOf[PermitIssued]("permit.issued")))

// An event table makes all events available to SQL, although the log stores them as MessagePack.
func ExampleApp_EventTable() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{Strict: true})
	// region register
	events := app.EventTable("events", 1) // name, version
	// endregion
	permits := daybook.Aggregate(app, PermitType)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	err := app.Run(ctx, func(ctx context.Context) error {
		result, err := permits.Handle(ctx, "17", func(Permit) ([]PermitIssued, error) {
			return []PermitIssued{{District: "Harbour", Fee: 250}}, nil
		})
		if err != nil {
			return err
		}
		// region wait
		err = projection.NewWaiter(pool, projection.WaiterConfig{}).WaitFor(ctx, result.Token, events)
		// endregion
		if err != nil {
			return err
		}
		var stream, payload string
		err = pool.QueryRow(ctx, "SELECT stream_id, payload::text FROM readmodels.events WHERE type = 'permit.issued'").Scan(&stream, &payload)
		fmt.Println(stream, payload)
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// permit-17 {"Fee": 250, "District": "Harbour"}
}
