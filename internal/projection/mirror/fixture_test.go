package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/mirrortest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
)

type (
	event   interface{ bookEvent() }
	Written struct {
		Author string `privacy:"subject"`
		Name   string `privacy:"personal"`
		Title  string
	}
	Withdrawn struct{}
)

func (Written) bookEvent()   {}
func (Withdrawn) bookEvent() {}

type (
	Write    Written
	Withdraw struct{}
)

type book struct {
	Name, Title string
	Editions    int
}

func (b book) evolve(e event) book {
	if w, ok := e.(Written); ok {
		return book{w.Name, w.Title, b.Editions + 1}
	}
	return book{}
}

var (
	events   = eventstore.NewCatalog(eventstore.TypeOf[Written]("book.written"), eventstore.TypeOf[Withdrawn]("book.withdrawn"))
	bookType = aggregate.Define("book", book.evolve, events)
)

type (
	bookView = projection.View[string, book]
	batch    = []projection.Change[string, book]
	index    = mirrortest.Target[string, book]
)

func fold[E event](b book, e projection.Event[E]) book { return b.evolve(e.Payload) }

// books returns a version of the view. It leaves out the books whose title is hidden.
func books(version int, hidden ...string) bookView {
	return bookView{
		Name: "books", Version: version, CompatibleWith: version - 1, Events: events,
		Folds: []projection.Fold[string, book]{projection.On(projection.ByStream, fold[Written]), projection.On(projection.ByStream, fold[Withdrawn])},
		Gone:  func(b book) bool { return b.Editions == 0 || slices.Contains(hidden, b.Title) },
	}
}

func registerBooks(app *daybook.App) {
	repository := daybook.Aggregate(app, bookType)
	daybook.Command(app, "book.write", repository, func(c Write, _ book) ([]event, error) { return []event{Written(c)}, nil })
	daybook.Command(app, "book.withdraw", repository, func(Withdraw, book) ([]event, error) { return []event{Withdrawn{}}, nil })
}

// shop is a store with one target. Its commands and reads belong to the tenant of ctx.
type shop struct {
	*testing.T
	ctx    context.Context
	tenant string
	pool   *pgxpool.Pool
	cfg    daybook.Config
	log    *livetest.LogBuffer
	index  *index
	app    *daybook.App // the one that was started last
}

func newShop(t *testing.T) *shop {
	t.Parallel()
	return newLoneShop(t)
}

func newLoneShop(t *testing.T) *shop {
	ctx, cancel := context.WithTimeout(t.Context(), 5*livetest.Timeout)
	t.Cleanup(cancel)
	keyset := privacy.LocalKeyset(t.TempDir() + "/keyset.json")
	livetest.Check(t, privacy.AddLocalKey(string(keyset)))
	s := &shop{T: t, ctx: ctx, pool: pgtest.New(t, pgtest.WithShortCaches()), log: &livetest.LogBuffer{}, index: &index{}}
	s.cfg = daybook.Config{MaxConns: 8, Logger: s.log.Logger(), Privacy: privacy.Config{KMS: keyset}}
	s.cfg.Accept = []string{"view-differs-from-replay:books"} // tests insert rows by SQL
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(s.log)
		}
	})
	return s
}

func (s *shop) check(err error) {
	s.Helper()
	livetest.Check(s, err)
}

// of returns the shop as one tenant sees it.
func (s *shop) of(tenant string) *shop {
	own := *s
	own.ctx = daybook.WithTenant(s.ctx, tenant)
	own.tenant = tenant
	return &own
}

func (s *shop) mirror(view bookView) *projection.Mirror {
	return projection.NewMirror("search", view, s.index.Apply)
}

func (s *shop) build(view projection.Definition, mirrors ...*projection.Mirror) *daybook.App {
	app := daybook.New(s.pool, s.cfg)
	s.Cleanup(app.Close)
	registerBooks(app)
	app.Project(view)
	app.Mirror(mirrors...)
	return app
}

// start runs another process with a view and its mirror.
func (s *shop) start(view bookView) *projection.Mirror {
	s.Helper()
	m := s.mirror(view)
	s.app = apptest.Start(s.T, s.build(view, m))
	return m
}

func (s *shop) send(id string, command any) eventstore.Token {
	s.Helper()
	reply, err := s.app.Send(s.ctx, id, command)
	s.check(err)
	return reply.Token
}

func (s *shop) write(id, title string) eventstore.Token {
	s.Helper()
	return s.send(id, Write{Author: "anyone", Title: title})
}

// insert adds rows without events to version 1.
func (s *shop) insert(n int, titleSQL string) {
	s.Helper()
	livetest.Exec(s, s.pool, "INSERT INTO readmodels.books_v1 SELECT 'row' || n, '', "+titleSQL+", 1 FROM generate_series(1, $1) n", n)
}

func rowsOf[K comparable, S any](s *shop, view projection.View[K, S]) map[K]S {
	s.Helper()
	rows := map[K]S{}
	for row, err := range view.All(s.ctx, s.pool) {
		s.check(err)
		rows[row.Key] = row.State
	}
	return rows
}

// wantEqual requires that the target equals a view of n rows now.
func (s *shop) wantEqual(view bookView, n int) {
	s.Helper()
	got, want := s.index.Rows(s.tenant), rowsOf(s, view)
	if len(want) != n || !maps.Equal(got, want) || len(s.index.Faults()) > 0 {
		s.Fatalf("the target has %d rows and the view %d, want %d; faults: %q\n%.1000s\n%.1000s", len(got), len(want), n, s.index.Faults(), fmt.Sprint(got), fmt.Sprint(want))
	}
}

// converge is wantEqual once the App is idle.
func (s *shop) converge(view bookView, n int) {
	s.Helper()
	s.check(apptest.WaitIdle(s.T, s.app))
	s.wantEqual(view, n)
}

func (s *shop) marks() int {
	return livetest.QueryValue[int](s, s.pool, "SELECT count(*) FROM daybook.mirror_marks WHERE state <> 'mirror'")
}

// problem waits until the status has a problem of the mirror whose texts contain all parts.
func (s *shop) problem(parts ...string) (found overview.Problem) {
	s.Helper()
	var reading overview.Reading
	livetest.Eventually(s, fmt.Sprintf("the status says %q", parts), func() bool {
		var err error
		reading, err = overview.Read(s.ctx, s.pool, "daybook")
		s.check(err)
		return slices.ContainsFunc(reading.Problems, func(p overview.Problem) bool {
			found = p
			text := strings.Join([]string{string(p.Severity), p.Summary, p.Remedy, p.Detail}, " ")
			return p.Subject.Mirror == "search" && !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) })
		})
	}, func() string { return fmt.Sprintf("%+v", reading.Problems) })
	return found
}

// awaitPending waits until an unfinished erasure names the mirror.
func (s *shop) awaitPending() {
	s.Helper()
	livetest.Eventually(s, "an erasure waits for the mirror", func() bool {
		for status, err := range s.app.Erasures().All(s.ctx) {
			s.check(err)
			if strings.Contains(strings.Join(status.Pending, ""), `mirror "search"`) {
				return true
			}
		}
		return false
	})
}

// holdNextCall blocks one call, whatever its context does, until release is called.
func (s *shop) holdNextCall() (entered <-chan struct{}, release func()) {
	in, out := make(chan struct{}), make(chan struct{})
	s.index.Before(func(context.Context, batch) error {
		s.index.Before(nil)
		close(in)
		<-out
		return nil
	})
	release = sync.OnceFunc(func() { close(out) })
	s.Cleanup(release)
	return in, release
}

var errDown = errors.New("the index is down")
