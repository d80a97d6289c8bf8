package eventstore

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

const (
	// maxEvents is the maximum number of events in one append. An append holds back the safe head until it commits, so
	// larger imports must use several appends.
	maxEvents = 10_000
	// maxData limits the payload of one event, and maxTotal the payloads of one append, in bytes. PostgreSQL rejects
	// protocol messages of 1 GiB.
	maxData  = 64 << 20
	maxTotal = 512 << 20
	// maxHeaders limits the number of an event's headers, and maxHeaderBytes their names and values together.
	maxHeaders     = 1000
	maxHeaderBytes = 1 << 20
)

// Prepare validates an append, and completes its events with IDs, defaults and the context's metadata, as every
// store does first.
//
// Prepare does not modify writes, and the prepared events share only their Data with it. ownIDs reports whether the
// caller set the ID of every event, which makes the append safe to retry. Invalid input returns an [*InvalidError] that
// names the stream and the event.
func Prepare(ctx context.Context, writes []Write) (prepared []Write, ownIDs bool, err error) {
	prepared = make([]Write, len(writes))
	seen := make(map[StreamID]bool, len(writes))
	shared := MetadataFrom(ctx)
	if err := shared.validate("context"); err != nil {
		return nil, false, err
	}
	total, size := 0, 0
	ids := make(map[uuid.UUID]struct{})
	for i, w := range writes {
		if err := cmp.Or(checkWrite(w), checkLifecycle(w)); err != nil {
			return nil, false, err
		}
		if seen[w.Stream] {
			return nil, false, &InvalidError{
				Field: "writes[" + strconv.Itoa(i) + "].Stream", Value: w.Stream.String(), Reason: "is named twice in one append",
				Remedy: "put all events of a stream into one write",
			}
		}
		seen[w.Stream] = true
		total += len(w.Events)
		events := make([]EventData, len(w.Events))
		for k, e := range w.Events {
			size += len(e.Data)
			events[k], err = completeEvent(e, shared)
			if e.Flags&FlagTenant == 0 { // a copy of an imported event is new; a store with tenants clears the flag itself
				events[k].Flags &^= FlagMoved
			}
			if err == nil && e.Flags&FlagMoved == 0 { // earlier releases stored any number of headers
				err = checkHeaders(events[k].Metadata.Headers)
			}
			if err == nil && personal.IsMarked(e.Data) {
				err = checkPersonal(w, e)
			}
			if _, duplicate := ids[e.ID]; duplicate && err == nil {
				err = &InvalidError{
					Field: "ID", Value: e.ID.String(), Reason: "is given to two events of one append", Remedy: "give each event an id of its own",
				}
			}
			if e.ID != (uuid.UUID{}) {
				ids[e.ID] = struct{}{}
			}
			if err != nil {
				return nil, false, fmt.Errorf("%w (event %d for stream %q)", err, k+1, w.Stream)
			}
		}
		w.Events = events
		prepared[i] = w
	}
	if total > maxEvents {
		return nil, false, &InvalidError{
			Field: "writes", Value: strconv.Itoa(total), Reason: fmt.Sprintf("have more than %d events", maxEvents),
			Remedy: "split the work into several appends",
		}
	}
	if size > maxTotal {
		return nil, false, &InvalidError{
			Field: "writes", Value: strconv.Itoa(size) + " bytes", Reason: "have more than 512 MiB of payloads",
			Remedy: "split the work into several appends",
		}
	}
	return prepared, total > 0 && len(ids) == total, nil
}

func checkHeaders(headers map[string]string) error {
	const field, remedy = "event.Metadata.Headers", "put the values into the payload"
	if len(headers) > maxHeaders {
		return &InvalidError{Field: field, Value: strconv.Itoa(len(headers)) + " entries", Reason: fmt.Sprintf("are more than %d", maxHeaders), Remedy: remedy}
	}
	size := 0
	for name, value := range headers {
		size += len(name) + len(value)
	}
	if size > maxHeaderBytes {
		return &InvalidError{Field: field, Value: strconv.Itoa(size) + " bytes", Reason: "are larger than 1 MiB", Remedy: remedy}
	}
	return nil
}

// checkPersonal rejects an event whose personal values could never be erased.
func checkPersonal(w Write, e EventData) error {
	isPersonal := func(text string) bool { return personal.HasValue(e.Data, text) }
	if !slices.ContainsFunc(append(personal.Subjects(e.Data), w.Stream.ID, w.PartitionKey), isPersonal) {
		return nil
	}
	return &InvalidError{
		Field: "event", Value: e.Type, Reason: "has a personal value that is also its subject, stream ID or key, which cannot be erased", Remedy: "use an opaque ID",
	}
}

// checkLifecycle validates the fields that close a stream or start a period.
func checkLifecycle(w Write) error {
	switch {
	case w.PeriodStart < 0 || w.PeriodStart > len(w.Events):
		return &InvalidError{Field: "PeriodStart", Value: strconv.Itoa(w.PeriodStart), Reason: "is not an event of the write", Remedy: "count the events from 1"}
	case w.Closes && len(w.Events) == 0:
		return &InvalidError{Field: "Closes", Value: w.Stream.String(), Reason: "is set in a write without events", Remedy: "add the closing event"}
	}
	return nil
}

func checkWrite(w Write) error {
	if err := w.Stream.Validate(); err != nil {
		return err
	}
	if w.Expected.version < 0 {
		return &InvalidError{
			Field: "Expected", Value: strconv.FormatInt(int64(w.Expected.version), 10), Reason: "is negative",
			Remedy: "expect the version that was loaded, or NoStream",
		}
	}
	return checkEventText("PartitionKey", w.PartitionKey, maxStreamID)
}

// completeEvent validates e, and fills in its ID, defaults and the shared metadata.
func completeEvent(e EventData, shared Metadata) (EventData, error) {
	if e.Type == "" {
		return e, &InvalidError{Field: "Type", Value: "", Reason: "is empty", Remedy: "give the wire name of the event"}
	}
	if err := cmp.Or(checkEventText("Type", e.Type, maxTypeName), checkEventText("ContentType", e.ContentType, maxTypeName)); err != nil {
		return e, err
	}
	if e.Replaces != "" && e.Metadata.Headers[upcast.ReplacesHeader] != e.Replaces {
		e.Metadata = Metadata{Headers: map[string]string{upcast.ReplacesHeader: e.Replaces}}.Merge(e.Metadata)
	}
	e.Replaces = ""
	if err := e.Metadata.validate("event"); err != nil {
		return e, err
	}
	if len(e.Data) > maxData {
		return e, &InvalidError{
			Field: "Data", Value: strconv.Itoa(len(e.Data)) + " bytes", Reason: "is larger than 64 MiB",
			Remedy: "store the bytes elsewhere and put their address into the event",
		}
	}
	if e.SchemaVersion < 0 || e.SchemaVersion > 1<<30 {
		return e, &InvalidError{
			Field: "SchemaVersion", Value: strconv.Itoa(e.SchemaVersion), Reason: "is out of range", Remedy: "number the schema versions from 1",
		}
	}
	e.SchemaVersion = cmp.Or(e.SchemaVersion, 1)
	e.ContentType = cmp.Or(e.ContentType, "application/octet-stream")
	if e.ID == (uuid.UUID{}) {
		id, err := uuid.NewV7()
		if err != nil {
			return e, fmt.Errorf("eventstore: generate event ID: %w", err)
		}
		e.ID = id
	}
	e.Metadata = e.Metadata.Merge(shared)
	return e, nil
}
