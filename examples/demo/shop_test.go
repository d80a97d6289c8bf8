package main

import (
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
)

// The demo registers the checkout's commands itself, so a change to the saga can make it invalid.
// The tests in integration/demo run the whole program.
func TestRegistrationsPassMigrate(t *testing.T) {
	const schema = "daybook_demo"
	pool := postgrestest.Empty(t)
	app := daybook.New(pool, daybook.Config{Schema: schema})
	registerShop(app, pool, schema)
	app.Project(orderView(schema), salesView(schema), invoices(schema))
	if err := app.Migrate(t.Context()); err != nil {
		t.Fatal(err)
	}
}
