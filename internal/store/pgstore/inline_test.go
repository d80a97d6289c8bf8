package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/inlining"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
)

// booked adds Cents to each of its rows in the view books.
type booked struct {
	Rows  []string
	Cents int64
	Note  string
}

type book struct {
	Cents int64
	Note  string
}

var bookEvents = eventstore.NewCatalog(eventstore.TypeOf[booked]("booked"))

var books = projection.View[string, book]{
	Name: "books", Version: 1, Inline: true, Events: bookEvents, Indexes: [][]string{{"note"}},
	Gone: func(b book) bool { return b.Cents == 0 },
	Folds: []projection.Fold[string, book]{projection.OnEach(
		func(e projection.Event[booked]) []string {
			if e.Payload.Note == "bad key" {
				panic("no key")
			}
			return e.Payload.Rows
		},
		func(_ string, b book, e projection.Event[booked]) book {
			if e.Payload.Note == "bad fold" {
				panic("no fold")
			}
			return book{b.Cents + e.Payload.Cents, e.Payload.Note}
		})},
}

func booking(row string, cents int64, note string) booked { return booked{[]string{row}, cents, note} }

func (b booked) write(t *testing.T) eventstore.Write {
	e, err := bookEvents.Encode(b)
	livetest.Check(t, err)
	return eventstore.To(newStream("s"), eventstore.NoStream, e)
}

func openInline(t *testing.T, pool *pgxpool.Pool, projections ...projection.Definition) *gatedStore {
	livetest.Check(t, projector.Install(t.Context(), pool, projections...))
	return openGated(t, pool, pgstore.Config{MaxConns: 2, Inline: projector.ForStore(projections...)})
}

// book sends the bookings as one group, and returns their errors.
func (g *gatedStore) book(bookings ...booked) (errs []error) {
	var results []<-chan error
	for _, b := range bookings {
		results = append(results, g.joinAppend(g.t.Context(), b.write(g.t)))
	}
	g.release()
	for _, result := range results {
		errs = append(errs, <-result)
	}
	return errs
}

func wantBooks(t *testing.T, pool *pgxpool.Pool, want string) {
	t.Helper()
	if got := queryValue[string](t, pool, `SELECT coalesce(string_agg(key || '=' || cents, ' ' ORDER BY key), '') FROM readmodels.books`); got != want {
		t.Errorf("the view has %q, want %q", got, want)
	}
}

func TestInlineViewRefusesOnlyItsOwnAppend(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	g := openInline(t, pool, books)
	var unindexable strings.Builder
	for range 300 {
		unindexable.WriteString(uuid.NewString())
	}
	for _, tt := range []struct {
		rule    string
		refused booked
		want    string
	}{
		{"", booking("a", 7, "bad key"), "no key"},
		{"", booking("a", 7, "bad fold"), "no fold"},
		{"", booking("c", 7, unindexable.String()), "index row"},
		// A later append of the group overwrites what these rules refuse.
		{"CHECK (note <> 'forbidden')", booking("a", 7, "forbidden"), "rule"},
		{"UNIQUE (note)", booking("a", 7, "taken"), "rule"},
		{"UNIQUE (note) DEFERRABLE INITIALLY DEFERRED", booking("a", 7, "taken"), "rule"},
	} {
		mustExec(t, pool, "DELETE FROM readmodels.books_v1; ALTER TABLE readmodels.books_v1 DROP CONSTRAINT IF EXISTS rule")
		if tt.rule != "" {
			mustExec(t, pool, "ALTER TABLE readmodels.books_v1 ADD CONSTRAINT rule "+tt.rule)
		}
		before := queryValue[int64](t, pool, "SELECT coalesce(max(position), 0) FROM daybook.events")
		errs := g.book(booking("b", 1, "taken"), booking("a", 2, ""), tt.refused, booking("gone", 5, "brief"), tt.refused,
			booking("a", 4, ""), booking("gone", -5, ""))
		for i, err := range errs {
			if refused := i == 2 || i == 4; refused != (err != nil) || refused && !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%s %s: append %d: got %v", tt.want, tt.rule, i, err)
			}
		}
		wantBooks(t, pool, "a=6 b=1")
		const stored = "SELECT count(*) || ' in ' || count(DISTINCT xmin::text) FROM daybook.events WHERE position > $1"
		if got := queryValue[string](t, pool, stored, before); got != "5 in 1" {
			t.Errorf("%s %s: stored %s transactions, want 5 in 1", tt.want, tt.rule, got)
		}
	}
}

func TestGroupBoundsTheRowsThatItLocks(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	g := openInline(t, pool, books)
	bookings := make([]booked, 5)
	for i := range bookings {
		bookings[i].Cents = 1
		for row := range inlining.MaxRows / 2 {
			bookings[i].Rows = append(bookings[i].Rows, fmt.Sprint(i, "/", row))
		}
	}
	livetest.Check(t, errors.Join(g.book(bookings...)...))
	g.wantGrouped(5)
	got := livetest.QueryColumn[int](t, pool, "SELECT sum(cents)::int FROM readmodels.books_v1 GROUP BY xmin::text ORDER BY 1")
	if want := []int{inlining.MaxRows / 2, inlining.MaxRows, inlining.MaxRows}; !slices.Equal(got, want) {
		t.Errorf("the transactions wrote %v rows, want %v", got, want)
	}
}

// A view that is added to a log has a queue, which takes the events of a process without the view.
func TestGroupFoldsTheQueueOfAnInlineView(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	unaware := openStore(t, pool, pgstore.Config{MaxConns: 1})
	mustAppend(t, unaware, booking("a", 1, "").write(t))
	g := openInline(t, pool, books)
	mustAppend(t, unaware, booking("a", 2, "").write(t))

	errs := g.book(booking("a", 4, ""), booking("a", 100, "bad fold"), booking("b", 8, ""))
	if errs[0] != nil || errs[1] == nil || errs[2] != nil {
		t.Errorf("got %v, want only the second append to fail", errs)
	}
	g.wantGrouped(2)
	wantBooks(t, pool, "a=7 b=8")
	if n := queryValue[int](t, pool, "SELECT count(*) FROM daybook.projection_pending"); n > 0 {
		t.Errorf("%d events are still queued", n)
	}
}

func TestOnlyTheAppendsOfAnInlineHandlerCommitAlone(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	var actor string
	g := openInline(t, pool, books, projection.Projection{Name: "audit", Version: 1, ForeignTables: true, Inline: true, Events: bookEvents, Handlers: []projection.Handler{
		projection.Handle(func(ctx context.Context, _ pgx.Tx, _ projection.Event[booked]) error {
			actor, _ = ctx.Value(&actor).(string)
			return nil
		}),
	}})
	first := g.joinAppend(t.Context(), firstWrite("other"))
	second := g.joinAppend(t.Context(), firstWrite("other"))
	_, err := g.Append(context.WithValue(t.Context(), &actor, "caller"), booking("a", 1, "").write(t))
	livetest.Check(t, err)
	g.release()
	g.want(nil, first, second)
	g.wantGrouped(2)
	wantBooks(t, pool, "a=1")
	if actor != "caller" {
		t.Error("the handler did not get its caller's context")
	}
}
