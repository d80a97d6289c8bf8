package e2e_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/snapshot"
)

type (
	topicRemark struct{ Text string }
	addRemark   struct{ Text string } // without a text, it has no events
	openTopic   struct{ Text string }
	// remarkResult shares All with the state.
	remarkResult struct {
		Topic string
		Own   []topicRemark
		All   []string
	}
)

var (
	topicEvents = eventstore.NewCatalog(eventstore.TypeOf[topicRemark]("topic.remarked"))
	topicType   = aggregate.Define("topic", func(all []string, e topicRemark) []string { return append(all, e.Text) }, topicEvents)
	returnsAll  = aggregate.Returns(func(id string, events []topicRemark, all []string) remarkResult { return remarkResult{id, events, all} })
)

func (c addRemark) Decide([]string) ([]topicRemark, error) {
	if c.Text == "" {
		return nil, nil
	}
	return []topicRemark{topicRemark(c)}, nil
}

func (c openTopic) Decide([]string) ([]topicRemark, error) { return []topicRemark{topicRemark(c)}, nil }

func registerTopics(app *daybook.App) { registerTopicsWith(app, returnsAll) }

func registerTopicsWith(app *daybook.App, opts ...aggregate.HandleOption) {
	topics := daybook.Aggregate(app, topicType, app.Snapshots(snapshot.Every(7)))
	daybook.Command(app, "topic.remark", topics, addRemark.Decide, opts...)
	daybook.Command(app, "topic.open", topics, openTopic.Decide, append(opts, aggregate.NewID())...)
}

func mustSend(t *testing.T, ctx context.Context, app *daybook.App, id string, command any, key string) bus.Reply {
	t.Helper()
	reply, err := app.Send(ctx, id, command, bus.WithKey(key))
	livetest.Check(t, err)
	return reply
}

func wantResult(t *testing.T, got, want any) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the result (-want +got):\n%s", diff)
	}
}

// Two Apps write one stream, so the commands share commits and take turns.
func TestRacingCommandsGetTheirOwnResults(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	apps := []*daybook.App{apptest.New(t, pool, registerTopics), apptest.New(t, pool, registerTopics)}
	livetest.Check(t, apps[0].Migrate(t.Context()))
	replies := make([]bus.Reply, 40)
	keyOf := func(n int) string { return strings.Repeat(fmt.Sprint(n), min(n%4, 1)) } // every fourth has none
	var racing sync.WaitGroup
	for n := range replies {
		racing.Go(func() {
			var err error
			if replies[n], err = apps[n%3%2].Send(t.Context(), "hot", addRemark{fmt.Sprint(n)}, bus.WithKey(keyOf(n))); err != nil {
				t.Error(err)
			}
		})
	}
	racing.Wait()
	all := mustSend(t, t.Context(), apps[0], "hot", addRemark{}, "").Result.(remarkResult).All
	for n, reply := range replies {
		want := remarkResult{"hot", []topicRemark{{fmt.Sprint(n)}}, all[:reply.Version]}
		wantResult(t, reply.Result, want)
		if keyOf(n) != "" {
			wantResult(t, mustSend(t, t.Context(), apps[n%2], "hot", addRemark{fmt.Sprint(n)}, keyOf(n)).Result, want)
		}
	}
}

func TestResultOnEveryRoute(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, registerTopics)
	ctx := t.Context()
	first := func(id string) remarkResult { return remarkResult{id, []topicRemark{{"a"}}, []string{"a"}} }

	t.Run("no events, and no shared memory", func(t *testing.T) {
		mustSend(t, ctx, app.App, "quiet", addRemark{"a"}, "").Result.(remarkResult).All[0] = "changed"
		for range 2 {
			result := mustSend(t, ctx, app.App, "quiet", addRemark{}, "quiet").Result.(remarkResult)
			wantResult(t, result, remarkResult{"quiet", []topicRemark{}, []string{"a"}})
			result.All[0] = "changed"
			mustSend(t, ctx, app.App, "quiet", addRemark{"b"}, "")
		}
	})
	t.Run("in a transaction", func(t *testing.T) {
		for _, want := range []error{nil, bus.ErrDuplicate} {
			err := pgx.BeginFunc(ctx, app.Pool, func(tx pgx.Tx) error {
				reply, err := app.WithTx(tx).Send(ctx, "tx", addRemark{"a"}, bus.WithKey("tx"))
				wantResult(t, reply.Result, first("tx"))
				created, createErr := app.WithTx(tx).Send(ctx, "", openTopic{"a"}, bus.WithKey("open in tx"))
				wantResult(t, created.Result, first(created.Stream.ID))
				return errors.Join(err, createErr)
			})
			if !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
	})
	t.Run("queued", func(t *testing.T) {
		id, err := app.Enqueue(ctx, "queued", addRemark{"a"}, bus.WithKey("queued"))
		livetest.Check(t, err)
		app.Settle(t)
		operation, err := app.Queue().Operation(ctx, "", id)
		livetest.Check(t, err)
		var result remarkResult
		livetest.Check(t, json.Unmarshal(operation.Result, &result))
		wantResult(t, result, first("queued"))
		wantResult(t, mustSend(t, ctx, app.App, "queued", addRemark{"a"}, "queued").Result, first("queued"))
	})
	t.Run("HTTP", func(t *testing.T) {
		client := newAPIClient(t, app.App)
		commandhttp.Command(client.API, "POST /topics/{id}", commandhttp.Endpoint[addRemark]{To: pathID[addRemark]})
		for range 2 {
			client.want(200, `"All":["a"]`, "POST /topics/sync", `{"Text":"a"}`, commandhttp.KeyHeader, "sync")
			client.want(200, `"All":["a"]`, "POST /topics/async", `{"Text":"a"}`, commandhttp.KeyHeader, "async", "Prefer", "respond-async, wait=60")
			mustSend(t, ctx, app.App, "sync", addRemark{"b"}, "")
			mustSend(t, ctx, app.App, "async", addRemark{"b"}, "")
		}
	})
	t.Run("deleted stream", func(t *testing.T) {
		mustSend(t, ctx, app.App, "deleted", addRemark{"a"}, "deleted")
		_, err := app.DeleteStream(ctx, topicType.Stream("deleted"), "test", "test")
		livetest.Check(t, err)
		if _, err := app.Send(ctx, "deleted", addRemark{"a"}, bus.WithKey("deleted")); !errors.Is(err, eventstore.ErrStreamDeleted) {
			t.Errorf("got %v, want ErrStreamDeleted in place of a zero result", err)
		}
	})
}

func TestResultOfAKeyFromAnotherRelease(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	release := func(opts ...aggregate.HandleOption) *daybook.App {
		app := apptest.New(t, pool, func(app *daybook.App) { registerTopicsWith(app, opts...) })
		livetest.Check(t, app.Migrate(t.Context()))
		return app
	}
	mustSend(t, t.Context(), release(), "1", addRemark{"a"}, "without the option")
	mustSend(t, t.Context(), release(aggregate.Returns(func(id string, _ []topicRemark, _ []string) struct{ Topic string } {
		return struct{ Topic string }{id}
	})), "1", addRemark{"b"}, "other fields")
	mustSend(t, t.Context(), release(aggregate.Returns(func(string, []topicRemark, []string) remarkResult {
		return remarkResult{Topic: "as stored"}
	})), "1", addRemark{"c"}, "other function")

	app := release(returnsAll)
	wantResult(t, mustSend(t, t.Context(), app, "1", addRemark{"a"}, "without the option").Result, remarkResult{"1", []topicRemark{{"a"}}, []string{"a"}})
	wantResult(t, mustSend(t, t.Context(), app, "1", addRemark{"b"}, "other fields").Result, remarkResult{"1", []topicRemark{{"b"}}, []string{"a", "b"}})
	wantResult(t, mustSend(t, t.Context(), app, "1", addRemark{"c"}, "other function").Result, remarkResult{Topic: "as stored"})
}

// The command has no personal value, and the stream's ID is not the subject, so only the tags lead to the result.
func TestPersonalResultIsEncryptedAndErased(t *testing.T) {
	t.Parallel()
	type upgrade struct{}
	app := daybooktest.Start(t, daybook.Config{Tenants: true}, func(app *daybook.App) {
		daybook.Command(app, "customer.upgrade", daybook.Aggregate(app, CustomerType),
			func(upgrade, Customer) ([]Registered, error) {
				return []Registered{{"ada", "ada@example.com", "gold"}}, nil
			},
			aggregate.Returns(func(id string, _ []Registered, c Customer) Registered { return Registered{"ada", c.Email, id} }))
	})
	ctx := apptest.AddTenant(t, app.App, "acme")
	id, err := app.Enqueue(ctx, "2", upgrade{})
	livetest.Check(t, err)
	app.Settle(t)
	check := func(email string) {
		t.Helper()
		for range 2 {
			wantResult(t, mustSend(t, ctx, app.App, "1", upgrade{}, "k").Result, Registered{"ada", email, "1"})
		}
		if operation, err := app.Queue().Operation(ctx, "acme/", id); err != nil || !strings.Contains(string(operation.Result), email) {
			t.Errorf("the operation has the result %s, %v; want %s", operation.Result, err, email)
		}
	}
	check("ada@example.com")
	const clear = `SELECT count(*) FROM (SELECT result FROM daybook.outcomes UNION ALL SELECT result FROM daybook.operations) r
		WHERE position('example.com' IN result) > 0`
	if n := livetest.QueryValue[int](t, app.Pool, clear); n > 0 {
		t.Errorf("%d results are stored in clear text", n)
	}
	_, err = app.Forget(ctx, "ada", "test", "test")
	livetest.Check(t, err)
	check(privacy.ErasedFor("ada"))
}

func TestResultThatDoesNotFitIsAMistake(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	for remedy, opts := range map[string][]aggregate.HandleOption{
		"pass a func(id string, events []e2e_test.Registered, state e2e_test.Customer)": {returnsAll},
		"the function is nil": {aggregate.Returns[Customer, Registered, int](nil)},
		"cannot be stored":    {aggregate.Returns(func(string, []Registered, Customer) any { return nil })},
		"Email is personal":   {aggregate.Returns(func(_ string, _ []Registered, c Customer) Customer { return c })},
		"given twice":         {returnsAll, returnsAll},
	} {
		app := apptest.New(t, pool, func(app *daybook.App) {
			daybook.Command(app, "customer.none", daybook.Aggregate(app, CustomerType), func(addRemark, Customer) ([]Registered, error) { return nil, nil }, opts...)
		})
		apptest.WantError(t, app.Migrate(t.Context()), "customer.none", remedy)
	}
}
