package e2e_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// outboxTracer is a pgx tracer that counts the statements on the outbox.
type outboxTracer struct {
	pages                      atomic.Int64 // queries of one consumer for its own page
	loneInserts, commitInserts atomic.Int64 // in a round trip of their own, and in a batch
}

// untraced marks the context of WaitIdle, which reads the outbox for itself.
type untraced struct{}

func insertsMessages(sql string) bool { return strings.Contains(sql, ".outbox (first_position") }

func (c *outboxTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, d pgx.TraceQueryStartData) context.Context {
	if insertsMessages(d.SQL) {
		c.loneInserts.Add(1)
	}
	return ctx
}

func (c *outboxTracer) TraceBatchQuery(ctx context.Context, _ *pgx.Conn, d pgx.TraceBatchQueryData) {
	switch {
	case ctx.Value(untraced{}) != nil:
	case strings.Contains(d.SQL, "WITH bound AS"):
		c.pages.Add(1)
	case insertsMessages(d.SQL):
		c.commitInserts.Add(1)
	}
}

func (*outboxTracer) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}
func (*outboxTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
func (*outboxTracer) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}

// The consumers of a process get commands and replies from one shared read, however many sagas are defined.
func TestOutboxStatementsOfASagaAmong20Definitions(t *testing.T) {
	testscale.Long(t)
	const definitions, sagas, steps = 20, 20, 3
	type work struct{}
	type Trip struct{ Order string }
	type HolderChanged struct{ Holder string }
	resourceEvents := eventstore.NewCatalog(eventstore.TypeOf[HolderChanged]("resource.holder-changed"))
	c, cfg := new(outboxTracer), pgtest.New(t).Config()
	cfg.ConnConfig.Tracer = c
	app := apptest.Start(t, apptest.New(t, livetest.Connect(t, cfg), func(app *daybook.App) {
		daybook.Command(app, "order.place", daybook.Aggregate(app, apptest.OrderType), apptest.Place.Decide)
		daybook.Handle(app, "work", func(context.Context, string, work) (bus.Reply, error) { return bus.Reply{}, nil }, bus.WithoutKey(), bus.CallsOut())
		for i := range definitions {
			p := saga.Process[Trip]{
				Name: fmt.Sprint("p", i), Version: 1, Events: apptest.Events,
				Start: saga.StartOn(func(e saga.Event[apptest.Placed]) Trip { return Trip{Order: e.Stream.ID} }),
			}
			if i > 0 { // never starts
				p.Events, p.Start = resourceEvents, saga.StartOn(func(saga.Event[HolderChanged]) Trip { return Trip{} })
			}
			for s := range steps {
				send := saga.Send(func(t Trip) (string, work) { return t.Order, work{} })
				p.Steps = append(p.Steps, saga.Step[Trip]{Name: fmt.Sprint("s", s), Pivot: s == 0, Do: send})
			}
			app.Sagas(saga.Define(p))
		}
	}))
	run := func(id string) {
		_, err := app.Send(t.Context(), id, apptest.Place{Cents: 1})
		livetest.Check(t, err)
		ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), untraced{}, true), livetest.Timeout)
		defer cancel()
		livetest.Check(t, app.WaitIdle(ctx))
	}
	run("warm") // now every consumer has started
	pages, lone, committing := c.pages.Load(), c.loneInserts.Load(), c.commitInserts.Load()
	for i := range sagas {
		run(fmt.Sprint(i))
	}
	pages, lone, committing = c.pages.Load()-pages, c.loneInserts.Load()-lone, c.commitInserts.Load()-committing
	// There are none unless a shared read takes over a second. Without sharing, each saga needs over a hundred.
	if pages > 5*sagas {
		t.Errorf("%d sagas took %d queries for outbox pages, want at most %d", sagas, pages, 5*sagas)
	}
	if want := int64(2 * sagas * steps); committing < want {
		t.Errorf("%d inserts were sent with their commit and %d alone, want at least %d with their commit", committing, lone, want)
	}
}
