package boundaries

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestMain(m *testing.M) {
	// The driver's background reader briefly outlives a closed connection.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/jackc/pgx/v5/pgconn/internal/bgreader.(*BGReader).bgRead"))
}

type (
	// Booked is decided on the number of bookings of its room, which it records in Saw.
	Booked struct {
		Room, Guest string
		Saw         int
	}
	// Blocked takes a place in rooms without a decision.
	Blocked struct{ Rooms []string }
	// Cleaned has the room's tag, but is outside its boundary.
	Cleaned struct{ Room string }
	// Noted is like Cleaned, with a text of any length.
	Noted struct{ Room, Text string }

	Named   struct{ Name string }
	Unnamed struct{ Name string }
	Renamed struct{ Name string }
)

var (
	names = eventstore.UniqueKey{Name: "name", Normalize: strings.ToLower}

	booked = eventstore.TypeOf[Booked]("booked",
		eventstore.Tagged("room", func(e Booked) string { return e.Room }),
		eventstore.Tagged("guest", func(e Booked) string { return e.Guest }))
	blocked = eventstore.TypeOf[Blocked]("blocked", eventstore.Tagged("room", func(e Blocked) []string { return e.Rooms }))
	noted   = eventstore.TypeOf[Noted]("noted", eventstore.Tagged("room", func(e Noted) string { return e.Room }))
	events  = eventstore.NewCatalog(booked, blocked, noted,
		eventstore.TypeOf[Cleaned]("cleaned", eventstore.Tagged("room", func(e Cleaned) string { return e.Room })),
		eventstore.TypeOf[Named]("named", eventstore.Claims(names, func(e Named) string { return e.Name })),
		eventstore.TypeOf[Unnamed]("unnamed", eventstore.Releases(names, func(e Unnamed) string { return e.Name })),
		eventstore.TypeOf[Renamed]("renamed",
			eventstore.Claims(names, func(e Renamed) string { return e.Name }), eventstore.ReleasesAll[Renamed](names)),
	)

	things = aggregate.Define("thing", count, events)
	rooms  = aggregate.NewBoundary("room", count, events, booked, blocked)
	guests = aggregate.NewBoundary("guest", count, events)

	once = aggregate.WithRetry(aggregate.Retry{Retries: -1})
)

func count(n int, _ any) int { return n + 1 }

type store interface {
	eventstore.Store
	eventstore.OnceAppender
}

// onBothStores runs test on an empty memory store and an empty PostgreSQL store.
func onBothStores(t *testing.T, test func(*testing.T, store)) {
	t.Parallel()
	t.Run("memory", func(t *testing.T) { test(t, memory.New(memory.Config{})) })
	t.Run("postgres", func(t *testing.T) {
		_, s := newPostgres(t)
		test(t, s)
	})
}

func newPostgres(t *testing.T, opts ...pgtest.Option) (*pgxpool.Pool, *pgstore.Store) {
	pool := pgtest.New(t, append(opts, pgtest.WithMaxConns(8))...)
	markReady(t, pool, events)
	return pool, livetest.Store(t, pool, pgstore.Config{})
}

func markReady(t *testing.T, pool *pgxpool.Pool, catalog *eventstore.Catalog) {
	for _, typ := range tagging.Of(catalog) {
		livetest.Exec(t, pool, `
INSERT INTO daybook.tagged_types (name, type, is_unique, enforced_after)
SELECT n, s, false, 0 FROM unnest($1::text[]) n, unnest($2::text[]) s ON CONFLICT DO NOTHING`, typ.Names, typ.Stored)
	}
}

func begin(t *testing.T, pool *pgxpool.Pool) pgx.Tx {
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	return tx
}

// write returns a write of payloads to the stream thing-id, or to a new stream if id is empty.
func write(t *testing.T, id string, payloads ...any) eventstore.Write {
	if id == "" {
		id = uuid.NewString()
	}
	w := eventstore.To(things.Stream(id), eventstore.AnyVersion)
	for _, payload := range payloads {
		data, err := events.Encode(payload)
		if err != nil {
			t.Error(err)
		}
		w.Events = append(w.Events, data)
	}
	return w
}

func put(t *testing.T, s eventstore.Appender, id string, payloads ...any) error {
	_, err := s.Append(t.Context(), write(t, id, payloads...))
	return err
}

func decided(payloads ...any) func(int) ([]any, error) {
	return func(int) ([]any, error) { return payloads, nil }
}

// joining returns the context and the store for a unit of work, which runs in the transaction of s if that has one.
func joining(ctx context.Context, s aggregate.Store) (context.Context, aggregate.Store) {
	if in, ok := s.(livetest.TxStore); ok {
		return livetest.Join(ctx, in.Tx), in.Store
	}
	return ctx, s
}

// book reads a room's boundary, calls afterRead, and appends a booking to a new stream.
func book(ctx context.Context, s aggregate.Store, room, guest string, afterRead func(saw int) error, opts ...aggregate.HandleOption) (aggregate.Receipt, error) {
	ctx, s = joining(ctx, s)
	return aggregate.Transact(ctx, s, func(w *aggregate.Work) error {
		saw, err := rooms.Read(w, room)
		if err == nil && afterRead != nil {
			err = afterRead(saw)
		}
		if err != nil {
			return err
		}
		return aggregate.NewRepository(s, things).In(w, uuid.NewString()).Create(decided(Booked{room, guest, saw}))
	}, opts...)
}

// staleBookings replays the log, and counts the bookings that did not see exactly the matching events before them.
func staleBookings(t *testing.T, s eventstore.AllReader) (stale, total int) {
	taken := map[string]int{}
	for e, err := range s.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}) {
		livetest.Check(t, err)
		payload, err := events.Decode(e)
		livetest.Check(t, err)
		switch p := payload.(type) {
		case Booked:
			if total++; p.Saw != taken[p.Room] {
				stale++
			}
			taken[p.Room]++
		case Blocked:
			for _, room := range p.Rooms {
				taken[room]++
			}
		}
	}
	return stale, total
}

func wantIs(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func wantOwner(t *testing.T, s eventstore.StreamReader, key eventstore.UniqueKey, value, want string) {
	t.Helper()
	owner, found, err := key.Owner(t.Context(), s, value)
	if err != nil || owner.ID != want || found != (want != "") {
		t.Fatalf("owner of %q: got %q, %t, %v; want %q", value, owner.ID, found, err, want)
	}
}
