package eventlog

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
)

// Origin describes an import that copies events from another Daybook store. The zero value is any other import.
type Origin struct {
	// Imports are those of the source store. An event then counts as imported only if it did in its source, so that
	// windows get the same rows in both stores.
	Imports *Imports
	// Claim, if set, is held by each transaction of the import.
	Claim Claim
}

// Claim is the right of one call of a move to write a tenant's events.
type Claim interface {
	// Hold keeps the claim until tx ends. It fails if a later call has taken over.
	Hold(ctx context.Context, tx pgx.Tx) error
}

// WasAppended reports whether e was appended in the source store. e must have its position there.
func (o Origin) WasAppended(e *eventstore.RecordedEvent) bool {
	return o.Imports != nil && !o.Imports.Contains(e)
}
