package importer

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// run is a sequence of adjacent events of one stream that a topic receives unchanged.
type run struct {
	topic       string
	first, last *eventstore.RecordedEvent
}

// message is the result of a route's Map.
type message struct {
	eventstore.EventData
	topic  string
	source *eventstore.RecordedEvent
}

// route applies the routes to events. It returns a run of length one for each event that a topic receives unchanged,
// and the messages that Map functions produced. [Writer.copyRuns] merges the runs later.
func (w Writer) route(ctx context.Context, db pgsql.DB, events []eventstore.RecordedEvent) (selected []run, mapped []*message, err error) {
	var payloads []personal.Payload
	for _, route := range w.Routes {
		for i := range events {
			switch e := &events[i]; {
			case tenancy.Moved(&e.EventData) && tenancy.Of(&e.EventData) != "", !route.Accepts(e.Stream, e.EventData):
			case route.Map == nil:
				selected = append(selected, run{route.Topic, e, e})
			default:
				m := &message{topic: route.Topic, source: e}
				if m.EventData, err = route.Message(e.Stream, e.EventData); err != nil {
					return nil, nil, fmt.Errorf("%w (version %d)", err, e.Version)
				}
				if mapped = append(mapped, m); personal.IsEnvelope(m.Data) {
					payloads = append(payloads, personal.Payload{Data: &m.Data, Owner: m.ID, Tenant: e.Metadata.Tenant, Derived: true})
				}
			}
		}
	}
	return selected, mapped, w.seal(ctx, db, payloads)
}

func (r run) continues(previous run) bool {
	a, b := previous.last, r.first
	return r.topic == previous.topic && a.Stream == b.Stream && a.Version+1 == b.Version &&
		eventlog.BlockStart(a.Position.Ordinal()) == eventlog.BlockStart(b.Position.Ordinal())
}

// copyRuns merges adjacent runs and writes them to the outbox. The rows get the current time and not the time of their
// events, because retention and lag are measured from it.
func (w Writer) copyRuns(ctx context.Context, tx pgx.Tx, selected []run, now time.Time) error {
	var runs []run
	for _, r := range selected {
		if n := len(runs); n > 0 && r.continues(runs[n-1]) {
			runs[n-1].last = r.last
		} else {
			runs = append(runs, r)
		}
	}
	const columns = "first_position last_position from_version to_version partition topic key stream_id recorded_at"
	return w.copyRows(ctx, tx, "outbox", columns, len(runs), func(row []any, i int) ([]any, error) {
		first, last := runs[i].first, runs[i].last
		return append(row, first.Position.Ordinal(), last.Position.Ordinal(), int64(first.Version), int64(last.Version),
			first.Partition, runs[i].topic, first.PartitionKey, first.Stream.String(), now), nil
	})
}

func (w Writer) copyMessages(ctx context.Context, tx pgx.Tx, mapped []*message, positions []int64, now time.Time) error {
	const columns = "first_position last_position partition topic key recorded_at " + dataColumns
	return w.copyRows(ctx, tx, "outbox", columns, len(mapped), func(row []any, i int) ([]any, error) {
		m := mapped[i]
		return appendData(append(row, positions[i], positions[i], m.source.Partition, m.topic, m.source.PartitionKey, now), &m.EventData)
	})
}
