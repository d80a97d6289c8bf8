package importer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
)

// retag computes the tags of events again from the payloads that will be stored. The caller may have replaced those
// since Catalog.Encode, and encrypting them erases the values of forgotten subjects. An event that the catalog would
// now read in another way loses its tags, which leaves it to the backfill.
func (w Writer) retag(chunk []eventstore.RecordedEvent) (err error) {
	for i := range chunk {
		e := &chunk[i]
		if t := e.Tags; t == nil || t.Stored[0] != e.Type || t.Version != e.SchemaVersion || t.ContentType != e.ContentType {
			e.Tags = nil
		} else if e.Tags, err = t.Compute(e.Data); err != nil {
			if e.Tags = nil; w.RefuseTaken {
				return w.eventError(chunk, e, fmt.Errorf("compute its tags: %w", err))
			}
		}
	}
	return nil
}

// lockTags locks the keys of the events of chunk that are not stored yet, and checks their claims.
func (w Writer) lockTags(ctx context.Context, tx pgx.Tx, chunk []eventstore.RecordedEvent, byID streams) (*tagadmin.Import, error) {
	tags := &tagadmin.Import{Schema: w.Schema, RefuseTaken: w.RefuseTaken}
	for i := range chunk {
		if e := &chunk[i]; e.Version > byID[e.Stream].version {
			tags.Events = append(tags.Events, e)
		}
	}
	refused, err := tags.Lock(ctx, tx, w.Tags)
	if refused == nil {
		return tags, err
	}
	if taken, ok := errors.AsType[*eventstore.TakenError](err); ok {
		taken.Owner = tenancy.Short(tenancy.Of(&refused.EventData), taken.Owner)
		err = fmt.Errorf("%w by stream %q: change the value, or let that stream release it earlier in the input", err, taken.Owner)
	}
	return nil, w.eventError(chunk, refused, err)
}

// eventError names an event of chunk by its number in the input.
func (w Writer) eventError(chunk []eventstore.RecordedEvent, e *eventstore.RecordedEvent, err error) error {
	at := slices.IndexFunc(chunk, func(other eventstore.RecordedEvent) bool {
		return other.Stream == e.Stream && other.Version == e.Version
	})
	return fmt.Errorf("event %d (stream %q, version %d): %w", w.Origin.Before+int64(at)+1, e.Stream, e.Version, err)
}
