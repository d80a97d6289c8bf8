// Package joined carries the application's transaction to the store. The transaction travels in the context, because the
// bus, its middleware and the handlers lie between the two. Package callertx implements it; this package lets code
// that is independent of PostgreSQL detect it.
package joined

import (
	"context"
	"errors"

	"github.com/daybook-go/daybook/eventstore"
)

// Tx is a transaction that the application commits or rolls back.
type Tx interface {
	// AfterEnd calls f some time after the transaction has committed or rolled back. f must not block. It is not called
	// if too many functions are waiting, or if the store closes first.
	AfterEnd(f func())
	// Is reports whether other, which may be nil, is known to stand for the same transaction.
	Is(other Tx) bool
	// Fate asks the database what has become of the writes that were made through this value.
	Fate(ctx context.Context) (Fate, error)
}

// Fate is the state of the writes in a transaction.
type Fate int

const (
	// Open means that the transaction has not ended.
	Open Fate = iota
	// Committed means that it has committed. A savepoint may still have undone some of the writes.
	Committed
	// Discarded means that it has rolled back, or that there were no writes.
	Discarded
)

type key struct{}

// With returns a context whose reads and writes run in tx. A nil tx removes the transaction.
func With(ctx context.Context, tx Tx) context.Context { return context.WithValue(ctx, key{}, tx) }

// From returns the transaction of ctx, or nil.
func From(ctx context.Context) Tx {
	tx, _ := ctx.Value(key{}).(Tx)
	return tx
}

// Active reports whether ctx has a transaction.
func Active(ctx context.Context) bool { return From(ctx) != nil }

// NeedsNewTx reports whether the retryable error err would recur in the transaction of ctx. That is so for all but
// conflicts: after a deadlock, for example, the transaction still holds the locks that caused it.
func NeedsNewTx(ctx context.Context, err error) bool {
	return Active(ctx) && !errors.Is(err, eventstore.ErrConflict)
}
