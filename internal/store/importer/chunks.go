// Package importer validates the events of a bulk import and writes them with COPY. Package postgres owns the
// transactions and retries.
package importer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/tagsql"
)

// A chunk is the part of an import that one transaction writes. Its size is limited, because consumers cannot read
// later events until that transaction commits. It also ends with the stream that reaches [tagsql.ImportKeys].
const (
	chunkEvents = 5000
	chunkBytes  = 4 << 20
)

const jsonType = "application/json"

// Chunks validates the events of source and groups them into chunks. A chunk is read completely before it is yielded,
// so a slow source does not keep a transaction open. Payloads and headers are copied. Errors number the events after origin.Before.
func Chunks(ctx context.Context, source iter.Seq2[eventstore.RecordedEvent, error], hasTenants bool, origin eventlog.Origin) iter.Seq2[[]eventstore.RecordedEvent, error] {
	return func(yield func([]eventstore.RecordedEvent, error) bool) {
		var chunk []eventstore.RecordedEvent
		count, size := origin.Before, 0
		ids, keys := map[uuid.UUID]bool{}, map[tagging.Key]bool{}
		flush := func() bool {
			more := yield(chunk, nil)
			chunk, size = chunk[:0], 0
			clear(ids)
			clear(keys)
			return more
		}
		for e, err := range source {
			count++
			if err == nil && len(keys) >= tagsql.ImportKeys && e.Stream != chunk[len(chunk)-1].Stream && !flush() {
				return
			}
			if err = cmp.Or(err, ctx.Err()); err != nil {
				yield(nil, fmt.Errorf("read event %d: %w", count, err))
				return
			}
			if err := cmp.Or(prepare(&e, ids, origin), tenancy.PrepareImport(&e, hasTenants)); err != nil {
				yield(nil, fmt.Errorf("event %d (stream %q, version %d): %w", count, e.Stream, e.Version, err))
				return
			}
			chunk, size, ids[e.ID] = append(chunk, e), size+len(e.Data), true
			for name, value := range e.Metadata.Headers {
				size += len(name) + len(value)
			}
			if e.Tags != nil {
				for _, tag := range e.Tags.Tags {
					keys[tag.Key] = true
				}
			}
			if (len(chunk) == chunkEvents || size >= chunkBytes) && !flush() {
				return
			}
		}
		if len(chunk) > 0 {
			yield(chunk, nil)
		}
	}
}

// prepare applies the checks and defaults of an append to e. ids holds the earlier IDs of the chunk.
func prepare(e *eventstore.RecordedEvent, ids map[uuid.UUID]bool, origin eventlog.Origin) error {
	e.RecordedAt = e.RecordedAt.UTC().Truncate(time.Microsecond)
	if strings.EqualFold(strings.ReplaceAll(e.ContentType, " ", ""), jsonType+";charset=utf-8") {
		e.ContentType = jsonType // codecs match the exact text
	}
	moved := tenancy.Moved(&e.EventData) // another store has accepted the event, and appends check less
	switch year := e.RecordedAt.Year(); {
	case e.ID == uuid.Nil:
		return invalid("ID", e.ID, "is not set", "use the source's ID, or derive one from stream and version with uuid.NewSHA1")
	case ids[e.ID] && !moved:
		return invalid("ID", e.ID, "occurs twice", "pass each event once, with an ID of its own")
	case e.Version < 1:
		return invalid("Version", e.Version, "is below 1", "add 1 if the source counts from 0")
	case e.RecordedAt.IsZero() && origin.Input == nil:
		return invalid("RecordedAt", e.RecordedAt, "is not set", "use the time at which the source stored the event")
	case year < 1 || year > 9999: // messages carry the time in RFC 3339
		return invalid("RecordedAt", e.RecordedAt, "is outside the years 1 to 9999", "check the unit of the source's timestamps")
	case e.ContentType == "": // an append has a default, but no built-in codec can read it
		return invalid("ContentType", "", "is not set", `name the payload's encoding, such as "application/json", or use Catalog.Encode`)
	case e.ContentType == jsonType && !moved && !personal.IsEnvelope(e.Data) && !json.Valid(e.Data):
		return invalid("Data", fmt.Sprint(len(e.Data), " bytes"), "is not valid JSON", "repair the payload, or correct its ContentType")
	}
	flags := e.Flags
	if !e.Position.IsZero() { // a store has the event, so it is exempt from the limits of headers
		e.Flags |= eventstore.FlagMoved
	}
	write := eventstore.Write{Stream: e.Stream, PartitionKey: e.PartitionKey, Events: []eventstore.EventData{e.EventData}}
	// The background context keeps the metadata of the importing call out of the event.
	writes, _, err := eventstore.Prepare(context.Background(), []eventstore.Write{write})
	if cause, ok := errors.AsType[*eventstore.InvalidError](err); ok {
		return cause // drop the wrapping, which would name the event's index in the write
	} else if err != nil {
		return err
	}
	e.EventData = writes[0].Events[0]
	e.Flags = flags // the checks have changed FlagMoved
	e.Data = append([]byte{}, e.Data...)
	return nil
}

func invalid(field string, value any, reason, remedy string) error {
	return &eventstore.InvalidError{Field: field, Value: fmt.Sprint(value), Reason: reason, Remedy: remedy}
}
