package daybook_test

import (
	"reflect"
	"slices"
	"testing"
	"uuid"

	googleuuid "github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
)

type (
	ticketIssued[ID any] struct{ Ticket ID }
	issueTicket[ID any]  struct {
		Ticket ID `daybook:"id" json:"-"`
	}
	ticketKey[ID any] struct {
		Key ID `db:"key,uuid"`
	}
	ticketRow[ID comparable] struct {
		Plain   ID
		Pointer *ID
		Tagged  *ID `db:",uuid"`
		List    []ID
		Counts  map[ID]int
	}
)

func registerTickets[ID any](app *daybook.App) *eventstore.Catalog {
	events := eventstore.NewCatalog(eventstore.TypeOf[ticketIssued[ID]]("ticket.issued"))
	tickets := daybook.Aggregate(app, aggregate.Define("ticket", func(_ ID, e ticketIssued[ID]) ID { return e.Ticket }, events))
	daybook.Command(app, "ticket.issue", tickets, func(c issueTicket[ID], _ ID) ([]ticketIssued[ID], error) {
		return []ticketIssued[ID]{{c.Ticket}}, nil
	})
	return events
}

func ticketView[ID, K comparable, S any](name string, events *eventstore.Catalog, key func(ID) K, row func(ID) S) projection.View[K, S] {
	return projection.View[K, S]{Name: name, Version: 1, Events: events, Folds: []projection.Fold[K, S]{projection.On(
		func(e projection.Event[ticketIssued[ID]]) K { return key(e.Payload.Ticket) },
		func(_ S, e projection.Event[ticketIssued[ID]]) S { return row(e.Payload.Ticket) },
	)}}
}

// A program starts with Google's package, and changes to the standard one.
func TestStandardUUID(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	pool := pgtest.New(t)
	before := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		key := func(id googleuuid.UUID) googleuuid.UUID { return id }
		app.Project(ticketView("kept", registerTickets[googleuuid.UUID](app), key, googleuuid.UUID.String))
	}))
	_, err := before.Send(ctx, "1", issueTicket[googleuuid.UUID]{})
	livetest.Check(t, err)
	livetest.Check(t, apptest.WaitIdle(t, before))
	before.Close()

	rowOf := func(id uuid.UUID) ticketRow[uuid.UUID] {
		return ticketRow[uuid.UUID]{id, &id, &id, []uuid.UUID{id}, map[uuid.UUID]int{id: 1}}
	}
	var view projection.View[uuid.UUID, ticketRow[uuid.UUID]]
	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		events := registerTickets[uuid.UUID](app)
		view = ticketView("tickets", events, func(id uuid.UUID) uuid.UUID { return id }, rowOf)
		app.Project(view, ticketView("kept", events, func(id uuid.UUID) ticketKey[uuid.UUID] { return ticketKey[uuid.UUID]{id} }, uuid.UUID.String))
	}))
	_, err = app.Send(ctx, "1", issueTicket[uuid.UUID]{})
	livetest.Check(t, err)
	livetest.Check(t, apptest.WaitIdle(t, app))

	// The types without a tag must not change, because released programs have stored them.
	types := livetest.QueryColumn[string](t, pool,
		"SELECT atttypid::regtype::text FROM pg_attribute WHERE attrelid = 'readmodels.tickets_v1'::regclass AND attnum > 0 ORDER BY attnum")
	if want := []string{"text", "text", "text", "uuid", "jsonb", "jsonb"}; !slices.Equal(types, want) {
		t.Errorf("the columns are %q, want %q", types, want)
	}
	ids := livetest.QueryColumn[string](t, pool, "SELECT key::text FROM readmodels.kept ORDER BY key")
	if len(ids) != 2 {
		t.Fatalf("got the tickets %q, want 2", ids)
	}
	low := uuid.MustParse(ids[0])
	high := uuid.MustParse(ids[1])
	if got, err := view.Get(ctx, pool, low); err != nil || !reflect.DeepEqual(got, rowOf(low)) {
		t.Errorf("got %v (error %v), want %v", got, err, rowOf(low))
	}
	for _, column := range []string{"key", "plain", "pointer", "tagged"} {
		for _, value := range []any{high, &high, ids[1], googleuuid.UUID(high), projection.In(high, uuid.Nil()), projection.Range{Above: low}} {
			page, err := view.Find(ctx, pool, projection.Query{Where: map[string]any{column: value}, OrderBy: []string{column}})
			if err != nil || len(page.Rows) != 1 || page.Rows[0].Key != high {
				t.Errorf("%s by %T: got %v (error %v), want only %s", column, value, page.Rows, err, high)
			}
		}
		if got := livetest.QueryValue[string](t, pool, "SELECT key FROM readmodels.tickets WHERE "+column+" = $1", high); got != ids[1] {
			t.Errorf("%s in SQL: got %s, want %s", column, got, high)
		}
	}
}
