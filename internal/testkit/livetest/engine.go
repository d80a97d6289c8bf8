package livetest

import (
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

// Engine returns the store behind the result of App.Open.
func Engine(store *postgres.Store) *pgstore.Store {
	own, err := ability.Own(store)
	if err != nil {
		panic(err)
	}
	return own.(*pgstore.Store)
}
