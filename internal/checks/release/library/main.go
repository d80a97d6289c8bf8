// Command library has a view with indexes, and a row for each of its events. The test of a build that another worker
// takes over also builds it against the latest release.
//
//	library migrate|fill|work VERSION
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

type book struct {
	Title string
	Pages int
}

var events = eventstore.NewCatalog(eventstore.TypeOf[book]("book.listed"))

func main() {
	if err := run(context.Background(), os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, action, number string) error {
	version, err := strconv.Atoi(number)
	if err != nil {
		return err
	}
	pool, err := pgxpool.New(ctx, os.Getenv("DAYBOOK_DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	app := daybook.New(pool, daybook.Config{Lease: 2 * time.Second})
	defer app.Close()
	app.Project(projection.View[string, book]{
		Name: "books", Version: version, CompatibleWith: version - 1, Events: events, Indexes: [][]string{{"pages"}}, Search: []string{"title"},
		Folds: []projection.Fold[string, book]{
			projection.On(func(e projection.Event[book]) string { return e.Payload.Title }, func(_ book, e projection.Event[book]) book { return e.Payload }),
		},
	})
	switch action {
	case "migrate":
		return app.Migrate(ctx)
	case "fill":
		return fill(ctx, app)
	}
	return app.Run(ctx, app.WaitIdle)
}

func fill(ctx context.Context, app *daybook.App) error {
	for shelf := range 30 {
		var books []eventstore.EventData
		for pages := range 100 {
			data, err := events.Encode(book{fmt.Sprint("Volume ", 100*shelf+pages), pages})
			if err != nil {
				return err
			}
			books = append(books, data)
		}
		if _, err := app.Store().Append(ctx, eventstore.To(eventstore.NewStreamID("shelf", strconv.Itoa(shelf)), eventstore.NoStream, books...)); err != nil {
			return err
		}
	}
	return nil
}
