package eventlog

import (
	"context"
	"strconv"
	"time"

	"github.com/google/uuid"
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
	// Before is the number of events that earlier calls have handled, if one import is split into several calls. Errors
	// number the events from there, and warnings are not repeated.
	Before int64
	// RefuseForgotten refuses the personal values of forgotten subjects, as an append does. They are otherwise erased.
	RefuseForgotten bool
	// Input, if set, lets events lack RecordedAt. Such an event gets the time of its commit.
	Input *Input
}

// Input says how to compare the events that App.Import or the CLI has completed with those that are stored.
type Input struct {
	// Defaults has filled in the events' metadata. It may differ from run to run, so its values are not compared.
	Defaults eventstore.Metadata
	// SamePayload, if set, reports whether two events have the same payload although their encodings differ.
	SamePayload func(stored, given eventstore.RecordedEvent) bool
}

// MaxLead is how far the time of an imported event may be ahead of the store's clock. It allows for the source's clock.
const MaxLead = 5 * time.Second

// DerivedID returns the ID of an imported event that has none. It is the same in every run. stream is in its stored form.
func DerivedID(stream eventstore.StreamID, version eventstore.Version) uuid.UUID {
	return uuid.NewSHA1(uuid.NameSpaceURL, []byte("daybook:"+stream.String()+"/"+strconv.FormatInt(int64(version), 10)))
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
