package laws

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// tokenPosted counts for the row of its stream in one view, and for Row in the other. Both fail at Poison.
type tokenPosted struct {
	Row    string
	Poison bool
}

// tokenPost loads streams, and then appends to its target.
type tokenPost struct {
	Loads []string
	Event tokenPosted
}

type tokenBlockedApp struct {
	*daybook.App
	pool            projection.Querier
	posts           *aggregate.Repository[int, tokenPosted]
	byStream, byRow projection.View[string, tokenCount]
	watch           func(context.Context, projection.View[string, tokenCount], string, eventstore.Token) (tokenCount, error)
}

// tokenPartitionKey gives the streams whose IDs end with a plus sign one key for each group.
func tokenPartitionKey(id string) string {
	if group, _, _ := strings.Cut(id, "."); strings.HasSuffix(id, "+") {
		return group
	}
	return "post-" + id
}

func tokenOpenBlockedApp(t *testing.T, tenants bool, onFailure projection.OnFailure) *tokenBlockedApp {
	pool := pgtest.New(t)
	a := &tokenBlockedApp{pool: pool, App: daybook.New(pool, daybook.Config{
		Tenants: tenants, Logger: slog.New(slog.DiscardHandler), Projections: projection.Config{Attempts: 1, MaxParked: 10_000, OnFailure: onFailure},
	})}
	t.Cleanup(a.Close)
	events := eventstore.NewCatalog(eventstore.TypeOf[tokenPosted]("posted"))
	a.posts = daybook.Aggregate(a.App, aggregate.Define("post", func(n int, _ tokenPosted) int { return n + 1 }, events, aggregate.PartitionedBy(tokenPartitionKey)))
	daybook.Handle(a.App, "post", func(ctx context.Context, id string, c tokenPost) (bus.Reply, error) {
		_, err := aggregate.Transact(ctx, a.Store(), func(w *aggregate.Work) error {
			for _, other := range c.Loads {
				if _, err := a.posts.In(w, other).State(); err != nil {
					return err
				}
			}
			return a.posts.In(w, id).Decide(func(int) ([]tokenPosted, error) { return []tokenPosted{c.Event}, nil })
		})
		return bus.Reply{}, err
	})
	view := func(name string, key func(projection.Event[tokenPosted]) string) projection.View[string, tokenCount] {
		v := projection.View[string, tokenCount]{Name: name, Version: 1, Events: events, Folds: []projection.Fold[string, tokenCount]{
			projection.On(key, func(c tokenCount, e projection.Event[tokenPosted]) tokenCount {
				if e.Payload.Poison {
					panic("poison")
				}
				return tokenCount{c.N + 1}
			}),
		}}
		a.Project(v)
		return v
	}
	a.byStream = view("by_stream", projection.ByStream)
	a.byRow = view("by_row", func(e projection.Event[tokenPosted]) string { return e.Payload.Row })
	a.watch = func(ctx context.Context, v projection.View[string, tokenCount], key string, token eventstore.Token) (tokenCount, error) {
		for row, err := range v.Watch(ctx, pool, key, projection.AtLeast(token)) {
			return row, err
		}
		return tokenCount{}, ctx.Err()
	}
	apptest.Start(t, a.App)
	if tenants {
		apptest.AddTenant(t, a.App, "acme")
	}
	return a
}

// A read of one row has all that the token covers, or fails. It fails only if an event that waits belongs to the row.
func TestBlockedStreamFailsOnlyReadsOfItsRows(t *testing.T) {
	apps := map[string]*tokenBlockedApp{"": tokenOpenBlockedApp(t, false, projection.KeepWhole), "acme": tokenOpenBlockedApp(t, true, projection.KeepWhole)}
	groups := 0
	check(t, 1000, func(rt *rapid.T) {
		groups++
		tenant := rapid.SampledFrom([]string{"", "acme"}).Draw(rt, "tenant")
		a := apps[tenant]
		ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
		defer cancel()
		if tenant != "" {
			ctx = daybook.WithTenant(ctx, tenant)
		}
		var names []string
		for _, name := range []string{"a", "b", "c+", "d+"} {
			names = append(names, fmt.Sprint("g", groups, ".", name))
		}
		name := rapid.SampledFrom(names)
		type row struct{ view, key string }
		applied, waiting, blockedKeys := map[row]int{}, map[row]bool{}, map[string]bool{}
		post := func(id string, c tokenPost) eventstore.Token {
			reply, err := a.Send(ctx, id, c)
			if err != nil {
				rt.Fatal(err)
			}
			key := tokenPartitionKey(id)
			blockedKeys[key] = blockedKeys[key] || c.Event.Poison
			for _, r := range []row{{a.byStream.Name, id}, {a.byRow.Name, c.Event.Row}} {
				if waiting[r] = waiting[r] || blockedKeys[key]; !blockedKeys[key] {
					applied[r]++
				}
			}
			return reply.Token
		}
		for range rapid.IntRange(1, 5).Draw(rt, "posts") {
			post(name.Draw(rt, "stream"), tokenPost{Event: tokenPosted{name.Draw(rt, "row"), rapid.Bool().Draw(rt, "poison")}})
		}
		token := post(name.Draw(rt, "target"), tokenPost{names, tokenPosted{Row: name.Draw(rt, "row")}})
		for _, v := range []projection.View[string, tokenCount]{a.byStream, a.byRow} {
			for _, key := range names {
				got, err := v.Get(ctx, a.pool, key, projection.AtLeast(token))
				if key == names[0] && !errors.Is(err, projection.ErrParked) {
					got, err = a.watch(ctx, v, key, token)
				}
				r, failed := row{v.Name, key}, errors.Is(err, projection.ErrParked)
				mayFail := waiting[r] || v.Name == a.byStream.Name && blockedKeys[tokenPartitionKey(key)]
				if failed && !mayFail || !failed && (waiting[r] || got.N != applied[r] || err != nil && !errors.Is(err, projection.ErrNotFound)) {
					rt.Fatalf("%v: got %v, %v, with %d applied events and waiting ones: %v", r, got, err, applied[r], waiting[r])
				}
			}
		}
	})
}

func TestReadOfOneRowExcusesNoOtherRead(t *testing.T) {
	t.Parallel()
	a := tokenOpenBlockedApp(t, false, projection.KeepWhole)
	_, err := a.Send(t.Context(), "prices", tokenPost{Event: tokenPosted{"prices", true}})
	livetest.Check(t, err)
	reply, err := a.Send(t.Context(), "order", tokenPost{[]string{"prices"}, tokenPosted{Row: "order"}})
	livetest.Check(t, err)
	api, err := commandhttp.New(commandhttp.Config{Bus: a.Bus(), Patience: livetest.Timeout, MaxPatience: livetest.Timeout, Logger: slog.New(slog.DiscardHandler), Caller: commandhttp.Anonymous})
	livetest.Check(t, err)
	defer api.Close()
	commandhttp.Query(api, "GET /rows", commandhttp.Read[tokenCount]{SQLReads: commandhttp.NoSQL, Load: func(ctx context.Context, r *http.Request) (last tokenCount, err error) {
		for _, key := range r.URL.Query()["key"] {
			if key, own := strings.CutSuffix(key, "!"); own {
				last, err = a.byRow.Get(ctx, a.pool, key, projection.AtLeast(reply.Token))
			} else {
				last, err = a.byRow.Get(ctx, a.pool, key)
			}
			if err != nil {
				break
			}
		}
		return last, err
	}})
	for query, want := range map[string]int{
		"key=order": http.StatusOK, "key=order!": http.StatusOK,
		"key=order&key=prices": http.StatusServiceUnavailable, "key=order!&key=prices": http.StatusServiceUnavailable,
	} {
		r, w := httptest.NewRequest(http.MethodGet, "/rows?"+query, nil), httptest.NewRecorder()
		r.Header.Set(commandhttp.TokenHeader, reply.Token.String())
		if api.ServeHTTP(w, r); w.Code != want {
			t.Errorf("%s: got status %d and %s, want %d", query, w.Code, w.Body, want)
		}
	}
	if _, err := a.byRow.Count(t.Context(), a.pool, projection.Query{}, projection.AtLeast(reply.Token)); !errors.Is(err, projection.ErrParked) {
		t.Errorf("got %v for all rows, want ErrParked", err)
	}
}

func TestTokenOfManyStreamsFitsAHeader(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	a, ctx := tokenOpenBlockedApp(t, false, projection.Park), t.Context() // by default, the view waits before this commit
	ids := make([]string, 1000)
	for i := range ids {
		ids[i] = fmt.Sprint(i)
	}
	receipt, err := aggregate.Transact(ctx, a.Store(), func(w *aggregate.Work) (err error) {
		for _, id := range ids {
			err = errors.Join(err, a.posts.In(w, id).Decide(func(int) ([]tokenPosted, error) { return []tokenPosted{{id, id == "0"}}, nil }))
		}
		return err
	})
	livetest.Check(t, err)
	reply, err := a.Send(ctx, "order", tokenPost{Loads: ids})
	livetest.Check(t, err)
	client := tokenClient{app: &tokenApp{App: a.App}, enqueued: func() {}}
	queued, err := client.enqueue(ctx, "order", tokenPost{Loads: ids}, "key")
	livetest.Check(t, err)
	merged, err := receipt.Token.Merge(reply.Token)
	livetest.Check(t, err)
	for name, token := range map[string]eventstore.Token{"receipt": receipt.Token, "reply": reply.Token, "queued": queued, "merged": merged} {
		text := token.String()
		parsed, err := eventstore.ParseToken(text)
		if err != nil || len(text) > 2048 {
			t.Fatalf("%s: got %d characters, %v", name, len(text), err)
		}
		for _, id := range slices.Concat(ids[:5], ids[995:]) {
			if got, err := a.byStream.Get(ctx, a.pool, id, projection.AtLeast(parsed)); errors.Is(err, projection.ErrParked) != (id == "0") || id != "0" && got.N != 1 {
				t.Errorf("%s: got %v, %v for stream %s", name, got, err, id)
			}
		}
	}
}
