package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

// SignedIn has a mistake. The default codec is not JSON, so it stores Token despite the tag.
type SignedIn struct {
	Token string `json:"-"`
}

var UserType = aggregate.Define("user",
	func(signIns int, _ SignedIn) int { return signIns + 1 },
	eventstore.NewCatalog(eventstore.TypeOf[SignedIn]("user.signed-in")))

// A finding is a risk of wrong or lost data. A strict App refuses to start until each finding is fixed or accepted.
func ExampleApp_Findings() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	strict := daybook.New(pool, daybook.Config{Strict: true})
	defer strict.Close()
	daybook.Aggregate(strict, UserType)
	fmt.Println("refused:", errors.Is(strict.Migrate(ctx), daybook.ErrFinding))

	app := daybook.New(pool, daybook.Config{Strict: true, Accept: []string{"json-hidden-field:user.signed-in"}})
	defer app.Close()
	daybook.Aggregate(app, UserType)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}
	findings, err := app.Findings(ctx)
	if err != nil {
		log.Fatal(err)
	}
	for _, f := range findings {
		fmt.Printf("%s (accepted: %t)\n%s\n", f.Code, f.Accepted, f.Cause)
	}
	// Output:
	// refused: true
	// json-hidden-field (accepted: true)
	// the fields [Token] of event "user.signed-in" are tagged json:"-", but are written to the log
}
