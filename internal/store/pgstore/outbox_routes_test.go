package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/inlining"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// routes returns three routes: "all" takes every event, "some" takes payloads that contain "x", and "public" maps order
// events whose payload ends in "!".
func routes() []eventstore.Route {
	return []eventstore.Route{
		{Topic: "all"},
		{Topic: "some", Where: func(_ eventstore.StreamID, e eventstore.EventData) bool { return strings.Contains(string(e.Data), "x") }},
		{
			Topic: "public", Categories: []string{"order"}, Types: []string{"test.happened"},
			Where: func(_ eventstore.StreamID, e eventstore.EventData) bool {
				return strings.HasSuffix(string(e.Data), "!")
			},
			Map: func(s eventstore.StreamID, e eventstore.EventData) (eventstore.EventData, error) {
				if string(e.Data) == "bad!" {
					return eventstore.EventData{}, errBad
				}
				return eventstore.EventData{Type: "public." + e.Type, ContentType: "text/plain", Data: []byte(s.ID + ":" + string(e.Data))}, nil
			},
		},
	}
}

var errBad = errors.New("cannot be mapped")

func TestRoutesPublishAppendedEvents(t *testing.T) {
	t.Parallel()
	noHook := func(context.Context, pgx.Tx, []eventstore.RecordedEvent) error { return nil }
	for name, inline := range map[string]inlining.Projections{"plain": nil, "with an inline handler": livetest.InlineFunc(noHook)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store, pool := freshStore(t, pgstore.Config{Routes: routes(), Inline: inline})
			a, b, c := eventstore.NewStreamID("order", "a"), eventstore.NewStreamID("bill", "b"), eventstore.NewStreamID("order", "c")
			ctx := eventstore.WithMetadata(t.Context(), eventstore.Metadata{Tenant: "acme", Headers: map[string]string{"h": "v"}})
			keyed := eventstore.To(c, eventstore.NoStream, newEvent("3!"))
			keyed.PartitionKey = "of c"
			var want []string
			add := func(texts ...string) { want = append(want, texts...) }
			do := func(appender eventstore.Appender, writes ...eventstore.Write) {
				t.Helper()
				if _, err := appender.Append(ctx, writes...); err != nil {
					t.Fatal(err)
				}
			}
			do(store, eventstore.To(a, eventstore.NoStream, newEvent("1x"), newEvent("2!"), newEvent("3x!")))
			add(`all order-a/1 test.happened "1x"`, `some order-a/1 test.happened "1x"`, `all order-a/2 test.happened "2!"`,
				`all order-a/3 test.happened "3x!"`, `some order-a/3 test.happened "3x!"`,
				`public order-a public.test.happened "a:2!"`, `public order-a public.test.happened "a:3x!"`)
			do(store, eventstore.To(a, eventstore.Exactly(3), newEvent("4")))
			add(`all order-a/4 test.happened "4"`)
			do(store, eventstore.To(b, eventstore.AnyVersion, newEvent("1!")), keyed, eventstore.To(a, eventstore.StreamExists, newEvent("5x"), newEvent("6!")))
			add(`all bill-b/1 test.happened "1!"`, `all order-c/1 test.happened "3!"`, `all order-a/5 test.happened "5x"`, `some order-a/5 test.happened "5x"`,
				`all order-a/6 test.happened "6!"`, `public of c public.test.happened "c:3!"`, `public order-a public.test.happened "a:6!"`)
			tx := beginTx(t, pool)
			do(livetest.InTx(store, tx), eventstore.To(a, eventstore.Exactly(6), newEvent("7x")), eventstore.Check(b, eventstore.Exactly(1)))
			do(livetest.InTx(store, tx), eventstore.To(c, eventstore.Exactly(1), newEvent("8!")))
			mustCommit(t, tx)
			add(`all order-a/7 test.happened "7x"`, `some order-a/7 test.happened "7x"`, `all order-c/2 test.happened "8!"`, `public of c public.test.happened "c:8!"`)

			got := readOutbox(t, store.Outbox(), wholeOutbox)
			if diff := cmp.Diff(want, withoutPositions(formatMessages(got))); diff != "" {
				t.Error(diff)
			}
			// Consecutive events of a stream share one row.
			if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.outbox WHERE topic = 'all'`); n != 7 {
				t.Errorf("%d rows of topic all, want one for each stream and append", n)
			}
			events := map[string]eventstore.RecordedEvent{}
			for _, e := range logEvents(t, store, eventstore.Position{}) {
				events[fmt.Sprintf("%s/%d", e.Stream, e.Version)] = e
			}
			for _, m := range got {
				if m.Version == 0 {
					checkMapped(t, m, events)
				} else if diff := cmp.Diff(events[fmt.Sprintf("%s/%d", m.Stream, m.Version)], m.RecordedEvent, cmp.AllowUnexported(eventstore.Position{})); diff != "" {
					t.Errorf("a message differs from its event:\n%s", diff)
				}
			}
		})
	}
}

func checkMapped(t *testing.T, m eventstore.OutboxMessage, events map[string]eventstore.RecordedEvent) {
	t.Helper()
	for _, e := range events {
		if m.ID != uuid.NewSHA1(e.ID, []byte(m.Topic)) {
			continue
		}
		if m.PartitionKey != e.PartitionKey || m.Partition != e.Partition || !m.RecordedAt.Equal(e.RecordedAt) || !m.Stream.IsZero() || m.Version != 0 ||
			!cmp.Equal(m.Metadata, e.Metadata) || m.Metadata.Tenant != "acme" || m.SchemaVersion != 1 || m.ContentType != "text/plain" || m.Position == e.Position {
			t.Errorf("event %+v was mapped to a wrong message %+v", e, m)
		}
		return
	}
	t.Errorf("message %+v matches no event", m)
}

func TestRefusedAndRepeatedAppendsPublishNothing(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{Routes: routes()})
	a, b := eventstore.NewStreamID("order", "a"), eventstore.NewStreamID("order", "b")
	first := []eventstore.EventData{eventWithID("1x!"), eventWithID("2")}
	more := []eventstore.EventData{eventWithID("3!")}
	both := []eventstore.Write{eventstore.To(a, eventstore.Exactly(3), eventWithID("4!")), eventstore.To(b, eventstore.NoStream, eventWithID("1x!"))}
	mustAppend(t, store, eventstore.To(a, eventstore.NoStream, first...))
	mustAppend(t, store, eventstore.To(a, eventstore.Exactly(2), more...))
	mustAppend(t, store, both...)
	before := queryValue[string](t, pool, `SELECT string_agg(o::text, E'\n' ORDER BY first_position, topic) FROM daybook.outbox o`)
	for what, writes := range map[string][]eventstore.Write{
		"a new stream": {eventstore.To(a, eventstore.NoStream, first...)}, "one stream": {eventstore.To(a, eventstore.Exactly(2), more...)}, "two streams": both,
	} {
		if r := mustAppend(t, store, writes...); !r.Repeated {
			t.Errorf("%s: not recognised as a duplicate", what)
		}
	}
	refused := func(what string, want error, writes ...eventstore.Write) {
		t.Helper()
		if _, err := store.Append(t.Context(), writes...); !errors.Is(err, want) {
			t.Errorf("%s: unexpected result %v", what, err)
		}
	}
	refused("conflict on a new stream", eventstore.ErrConflict, eventstore.To(a, eventstore.NoStream, newEvent("x!")))
	refused("conflict", eventstore.ErrConflict, eventstore.To(a, eventstore.Exactly(1), newEvent("x!")))
	refused("conflict of one of two", eventstore.ErrConflict, eventstore.To(newStream("order"), eventstore.NoStream, newEvent("x!")), eventstore.To(a, eventstore.Exactly(1), newEvent("x!")))
	refused("an error of Map", errBad, eventstore.To(a, eventstore.Exactly(4), newEvent("bad!")))
	mustExec(t, pool, `UPDATE daybook.streams SET closed = true WHERE stream_id = 'order-b'`)
	refused("closed", eventstore.ErrStreamClosed, eventstore.To(b, eventstore.Exactly(1), newEvent("x!")))
	tx := beginTx(t, pool)
	mustAppend(t, livetest.InTx(store, tx), eventstore.To(a, eventstore.Exactly(4), newEvent("x!")))
	if err := tx.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	if after := queryValue[string](t, pool, `SELECT string_agg(o::text, E'\n' ORDER BY first_position, topic) FROM daybook.outbox o`); after != before {
		t.Errorf("the outbox was\n%s\nand is\n%s", before, after)
	}
}

func TestBadRoutesAreRefused(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	for name, list := range map[string][]eventstore.Route{"no topic": {{}}, "one topic twice": {{Topic: "a"}, {Topic: "a", Types: []string{"x"}}}} {
		_, err := pgstore.New(t.Context(), pool, pgstore.Config{Routes: list})
		var invalid *eventstore.InvalidError
		if !errors.As(err, &invalid) || !strings.Contains(err.Error(), "Config.Routes") || invalid.Field != "Route.Topic" || invalid.Remedy == "" {
			t.Errorf("%s: got %v, want an InvalidError for Route.Topic", name, err)
		}
	}
}
