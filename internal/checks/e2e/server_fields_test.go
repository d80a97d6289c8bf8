package e2e_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

type (
	visited struct {
		At time.Time
		ID string
	}
	// taggedVisit gets its fields from the bus.
	taggedVisit struct {
		At time.Time `daybook:"now" json:"-"`
		ID string    `daybook:"id" json:"-"`
	}
	newVisitor struct {
		Visitor uuid.UUID `daybook:"id"`
		Visit   taggedVisit
	}
	// filledVisit gets its fields from Endpoint.Fill.
	filledVisit struct {
		Note, User string
		At         time.Time
		Until      *time.Time
		Stops      []visited
	}
	refusedVisit struct{}
	keylessVisit struct{}
)

var (
	visitorEvents = eventstore.NewCatalog(eventstore.TypeOf[visited]("visitor.visited"))
	visitorType   = aggregate.Define("visitor", func(all []visited, e visited) []visited { return append(all, e) }, visitorEvents,
		aggregate.Refuses("closed_today", errClosedToday))
	errClosedToday = errors.New("closed today")
)

func (c taggedVisit) Decide([]visited) ([]visited, error) { return []visited{{c.At, c.ID}}, nil }
func (c filledVisit) Decide([]visited) ([]visited, error) { return []visited{{c.At, c.User}}, nil }
func (refusedVisit) Decide([]visited) ([]visited, error)  { return nil, errClosedToday }
func (keylessVisit) Decide([]visited) ([]visited, error)  { return nil, errClosedToday }

func TestServerValuesAndRepeatedRequests(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	start := time.Date(2030, 1, 2, 12, 0, 0, 0, time.UTC)
	var visitors *aggregate.Repository[[]visited, visited]
	app := daybooktest.StartAt(t, start, daybook.Config{}, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		visitors = daybook.Aggregate(app, visitorType)
		daybook.Command(app, "visitor.visit", visitors, taggedVisit.Decide)
		daybook.Command(app, "visitor.fill", visitors, filledVisit.Decide)
		daybook.Command(app, "visitor.refuse", visitors, refusedVisit.Decide)
		daybook.CommandWith(app, "visitor.keyless", visitors, keylessVisit.Decide, bus.WithoutKey())
		daybook.Handle(app, "visitor.new", func(ctx context.Context, _ string, c newVisitor) (bus.Reply, error) {
			result, err := visitors.Handle(ctx, c.Visitor.String(), c.Visit.Decide)
			return bus.Reply{Result: c.Visitor, Token: result.Token}, err
		})
		app.Sagas(saga.Define(saga.Process[struct{}]{
			Name: "visit", Version: 1, Events: apptest.Events,
			Start: saga.StartOn(func(saga.Event[apptest.Placed]) struct{} { return struct{}{} }),
			Steps: []saga.Step[struct{}]{
				{Name: "visit", Do: saga.Send(func(struct{}) (string, taggedVisit) { return "saga", taggedVisit{} }), NothingToUndo: "test"},
			},
		}))
	})
	visitsOf := func(t *testing.T, id string, want int) []visited {
		t.Helper()
		app.Settle(t)
		loaded, err := visitors.Load(t.Context(), id)
		if err != nil || len(loaded.State) != want {
			t.Fatalf("%s has the visits %v, %v; want %d", id, loaded.State, err, want)
		}
		return loaded.State
	}
	api := newAPIClient(t, app.App).API
	const key, replayed, wait = commandhttp.KeyHeader, commandhttp.ReplayedHeader, "respond-async, wait=30"

	t.Run("tags on every route", func(t *testing.T) {
		client := apiClient{api, t}
		commandhttp.Command(api, "POST /tagged/{id}", commandhttp.Endpoint[taggedVisit]{To: pathID[taggedVisit]})
		for range 2 {
			_, err := app.Send(t.Context(), "send", taggedVisit{}, bus.WithKey("send"))
			livetest.Check(t, err)
			_, err = app.Enqueue(t.Context(), "enqueue", taggedVisit{}, bus.WithKey("enqueue"))
			livetest.Check(t, err)
			client.want(204, "", "POST /tagged/http", `{}`, key, "http")
			client.want(204, "", "POST /tagged/async", `{}`, key, "async", "Prefer", wait)
			_, err = app.Send(t.Context(), "order", apptest.Place{Cents: 1}, bus.WithKey("order"))
			livetest.Check(t, err)
			app.Settle(t)
			app.Advance(t, time.Minute)
		}
		var ids []string
		for _, route := range []string{"send", "enqueue", "http", "async", "saga"} {
			visit := visitsOf(t, route, 1)[0]
			if !visit.At.Equal(start) || uuid.Validate(visit.ID) != nil || slices.Contains(ids, visit.ID) {
				t.Errorf("%s: got %+v, want the time %v and a new ID", route, visit, start)
			}
			ids = append(ids, visit.ID)
		}
	})
	t.Run("a duplicate gets the same ID", func(t *testing.T) {
		var ids []any
		for _, opts := range [][]bus.SendOption{{bus.WithKey("new")}, {bus.WithKey("new")}, {bus.WithKey("new"), bus.InScope("bob")}, nil, nil} {
			reply, err := app.Send(t.Context(), "", newVisitor{}, opts...)
			livetest.Check(t, err)
			if known := slices.Contains(ids, reply.Result); known != reply.Repeated || known != (len(ids) == 1) {
				t.Errorf("after %v: got %+v; want only the duplicate to repeat an ID", ids, reply)
			}
			ids = append(ids, reply.Result)
		}
		visitsOf(t, ids[0].(uuid.UUID).String(), 1)
	})

	fills := map[string]func(*filledVisit){
		"now":     func(c *filledVisit) { c.At = time.Now() },
		"utc":     func(c *filledVisit) { c.At = time.Now().UTC() },
		"micros":  func(c *filledVisit) { c.At = time.Now().UTC().Truncate(time.Microsecond) },
		"later":   func(c *filledVisit) { c.Until = new(time.Now().Add(time.Hour)) },
		"nested":  func(c *filledVisit) { c.Stops = []visited{{At: time.Now()}} },
		"nothing": func(*filledVisit) {},
	}
	commandhttp.Command(api, "POST /filled/{id}", commandhttp.Endpoint[filledVisit]{To: pathID[filledVisit],
		Fill: func(r *http.Request, c *filledVisit) (err error) {
			c.User = r.Header.Get("User")
			if at := r.Header.Get("At"); at != "" {
				c.At, err = time.Parse(time.RFC3339, at)
			}
			fills[r.URL.Query().Get("fill")](c)
			return err
		}})
	t.Run("Fill reads the clock", func(t *testing.T) {
		client := apiClient{api, t}
		for name := range fills {
			for i, prefer := range []string{"", wait} {
				id := name + strconv.Itoa(i)
				target := "POST /filled/" + id + "?fill=" + name
				for range 2 {
					client.want(204, "", target, `{"Note": "a"}`, key, id, "User", "ann", "Prefer", prefer)
				}
				client.want(422, "may have taken effect", target, `{"Note": "b"}`, key, id, "User", "ann", "Prefer", prefer)
				client.want(422, "key-used", target, `{"Note": "a"}`, key, id, "User", "bob", "Prefer", prefer)
				if visit := visitsOf(t, id, 1)[0]; name == "now" && visit.At.IsZero() {
					t.Errorf("%s: the decision got no time", id)
				}
			}
		}
	})
	t.Run("Fill reads a time from the request", func(t *testing.T) {
		client := apiClient{api, t}
		const target = "POST /filled/header?fill=nothing"
		// Send compares the whole command, as every route of an earlier release did.
		_, err := app.Send(t.Context(), "header", filledVisit{At: start}, bus.WithKey("header"))
		livetest.Check(t, err)
		if h := client.want(204, "", target, `{}`, key, "header", "At", start.Format(time.RFC3339)); h.Get(replayed) != "true" {
			t.Errorf("got the headers %v, want a duplicate", h)
		}
		client.want(422, "key-used", target, `{}`, key, "header", "At", start.Add(time.Hour).Format(time.RFC3339))

		// The request's time may coincide with the clock, in the first request or in its repeat.
		reading := time.Now()
		fills["reading"] = func(c *filledVisit) { c.At = reading }
		fills["parsed"] = func(c *filledVisit) { c.At = reading.Round(0) }
		for id, order := range map[string][]string{"first": {"reading", "parsed"}, "repeat": {"parsed", "reading"}} {
			for _, fill := range order {
				client.want(204, "", "POST /filled/"+id+"?fill="+fill, `{}`, key, id)
			}
			visitsOf(t, id, 1)
		}
	})
	t.Run("a refusal has its code", func(t *testing.T) {
		client := apiClient{api, t}
		commandhttp.Command(api, "POST /refused/{id}", commandhttp.Endpoint[refusedVisit]{To: pathID[refusedVisit], Key: commandhttp.KeyOptional})
		commandhttp.Command(api, "POST /keyless/{id}", commandhttp.Endpoint[keylessVisit]{To: pathID[keylessVisit], Key: commandhttp.KeyOptional})
		commandhttp.Command(api, "POST /explained/{id}", commandhttp.Endpoint[refusedVisit]{To: pathID[refusedVisit],
			Explain: func(error, refusedVisit) *commandhttp.Problem { return &commandhttp.Problem{Detail: "come back"} }})
		const rule = `"rule":"closed_today"`
		for range 2 {
			client.want(422, rule, "POST /refused/1", `{}`, key, "refused")
			client.want(422, rule, "POST /explained/1", `{}`, key, "explained")
			client.want(422, rule, "POST /refused/1", `{}`, key, "queued", "Prefer", wait)
		}
		client.want(422, rule, "POST /refused/1", `{}`)
		client.want(422, rule, "POST /keyless/1", `{}`)
		operation := client.want(202, "", "POST /refused/1", `{}`, key, "queued", "Prefer", "respond-async").Get("Location")
		client.want(200, rule, "GET "+operation, "")
	})
}
