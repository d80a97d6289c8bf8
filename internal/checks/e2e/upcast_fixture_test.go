package e2e_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

// These types model a bar tab. Each reader builds a list of the events that it sees, so that tests can compare their
// order and payloads.
type (
	chargedV1 struct{ Euros int }
	charged   struct{ Cents int }
	tipped    struct{ Cents int }
	billed    struct{ Cents []int } // split into charges and tips, alternating
	remarked  struct{ Text string }

	tab struct{ Lines string }
)

func (s tab) add(event any) tab { return tab{s.Lines + fmt.Sprintf("%T%v;", event, event)} }

func (c chargedV1) upcast() (charged, error) { return charged{100 * c.Euros}, nil }

func (b billed) split() (parts []any, _ error) {
	for i, cents := range b.Cents {
		parts = append(parts, []any{charged{cents}, tipped{cents}}[i%2])
	}
	return parts, nil
}

var (
	billedType  = eventstore.TypeOf[billed]("tab.billed")
	tippedType  = eventstore.TypeOf[tipped]("tab.tipped")
	chargedType = eventstore.TypeOf[charged]("tab.charged", eventstore.RenamedFrom("tab.ordered"), eventstore.Upcast(1, chargedV1.upcast))

	oldTabEvents = eventstore.NewCatalog(eventstore.TypeOf[chargedV1]("tab.ordered"), billedType, eventstore.TypeOf[remarked]("tab.remarked"))
	newTabEvents = tabEvents(chargedType)
)

func tabEvents(charge eventstore.EventType[charged]) *eventstore.Catalog {
	return eventstore.NewCatalog(charge, tippedType, eventstore.Split(billedType, billed.split, charge, tippedType), eventstore.Retired("tab.remarked"))
}

func tabType(events *eventstore.Catalog, opts ...aggregate.TypeOption) *aggregate.Type[tab, any] {
	return aggregate.Define("tab", tab.add, events, opts...)
}

func tabFold[E any]() projection.Fold[string, tab] {
	return projection.On(projection.ByStream, func(s tab, e projection.Event[E]) tab { return s.add(e.Payload) })
}

func tabView(name string, events *eventstore.Catalog, folds ...projection.Fold[string, tab]) projection.View[string, tab] {
	return projection.View[string, tab]{Name: name, Version: 1, Events: events, Folds: folds}
}

const (
	createTabLines = "CREATE TABLE public.lines (n serial, reader text, id uuid, tab text, line text, UNIQUE (reader, id))"
	insertTabLine  = "INSERT INTO public.lines (reader, id, tab, line) VALUES ($1, $2, $3, $4)"
	selectTabLines = "SELECT coalesce(string_agg(line, '' ORDER BY n), '') FROM public.lines WHERE reader = $1 AND tab = $2"
)

func tabHandler[E any](reader string) projection.Handler {
	return projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[E]) error {
		_, err := tx.Exec(ctx, insertTabLine, reader, e.ID, e.Stream.ID, tab{}.add(e.Payload).Lines)
		return err
	})
}

func tabHandlers(name string, events *eventstore.Catalog) projection.Projection {
	return projection.Projection{Name: name, Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: events, Handlers: []projection.Handler{tabHandler[charged](name), tabHandler[tipped](name)}}
}

func tabInbox(events *eventstore.Catalog) func(context.Context, pgx.Tx, eventstore.OutboxMessage) error {
	return func(ctx context.Context, tx pgx.Tx, m eventstore.OutboxMessage) error {
		parts, err := events.DecodeAll(m.RecordedEvent)
		for _, part := range parts {
			if _, err := tx.Exec(ctx, insertTabLine, "inbox", part.ID, m.Stream.ID, tab{}.add(part.Payload).Lines); err != nil {
				return err
			}
		}
		return err
	}
}

func encodeTab(t *testing.T, events *eventstore.Catalog, payloads ...any) (all []eventstore.EventData) {
	t.Helper()
	for _, payload := range payloads {
		data, err := events.Encode(payload)
		livetest.Check(t, err)
		all = append(all, data)
	}
	return all
}

func appendTab(t *testing.T, store eventstore.Appender, id string, events []eventstore.EventData) {
	t.Helper()
	_, err := store.Append(t.Context(), eventstore.To(eventstore.NewStreamID("tab", id), eventstore.AnyVersion, events...))
	livetest.Check(t, err)
}

func tabOf(events ...any) tab { return tabType(newTabEvents).Fold(tab{}, events...) }

func wantTab(t *testing.T, reader string, got, want tab) {
	t.Helper()
	if got != want {
		t.Errorf("%s read %s\nwant %s", reader, got.Lines, want.Lines)
	}
}
