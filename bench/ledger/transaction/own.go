//go:build !release

// Package transaction registers a command over several aggregates as the manual of each compared build shows it.
package transaction

import (
	"context"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
)

// Register uses daybook.Transaction.
func Register[C any](app *daybook.App, name string, decide func(*aggregate.Work, C) error) {
	daybook.Transaction(app, name, func(_ context.Context, w *aggregate.Work, c C) (struct{}, error) { return struct{}{}, decide(w, c) })
}
