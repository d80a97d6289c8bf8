package laws

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/mirrortest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/snapshot"
)

type (
	tokenAdded struct{ Group string }
	tokenCount struct{ N int }

	tokenRepository = aggregate.Repository[tokenCount, tokenAdded]
)

func (c tokenCount) evolve(tokenAdded) tokenCount { return tokenCount{c.N + 1} }

var (
	tokenEvents = eventstore.NewCatalog(eventstore.TypeOf[tokenAdded]("item.added", eventstore.Tagged("group", func(e tokenAdded) string { return e.Group })))
	tokenGroups = aggregate.NewBoundary("group", tokenCount.evolve, tokenEvents)

	errTokenRefused = errors.New("the script refuses")
)

func (s tokenStep) decide(state tokenCount) ([]tokenAdded, error) {
	switch s.Action {
	case tokenRefuse:
		return nil, errTokenRefused
	case tokenEnsure, tokenExclusive, tokenCompare:
		if state.N > 0 {
			return nil, nil
		}
	}
	return []tokenAdded{{s.Item.Group}}, nil
}

// tokenHold stops a view at the events of one item.
type tokenHold struct {
	view, id string
	released chan struct{}
}

// tokenApp interprets the scripts of all programs.
type tokenApp struct {
	*daybook.App
	pool    *pgxpool.Pool
	api     *commandhttp.API
	router  http.Handler
	items   map[string]*tokenRepository
	views   map[string]projection.View[string, tokenCount]
	hold    atomic.Pointer[tokenHold]
	mirrors map[string]*tokenMirror // by view
}

type tokenMirror struct {
	*projection.Mirror
	target mirrortest.Target[string, tokenCount]
}

func tokenNewApp(pool *pgxpool.Pool, cfg daybook.Config) *tokenApp {
	cfg.Logger = slog.New(slog.DiscardHandler)
	a := &tokenApp{App: daybook.New(pool, cfg), pool: pool, views: map[string]projection.View[string, tokenCount]{}}
	define := func(category string, opts ...aggregate.TypeOption) *aggregate.Type[tokenCount, tokenAdded] {
		return aggregate.Define(category, tokenCount.evolve, tokenEvents, opts...)
	}
	a.items = map[string]*tokenRepository{
		"cached":  daybook.Aggregate(a.App, define("cached")),
		"snapped": daybook.Aggregate(a.App, define("snapped"), aggregate.WithCache(0), a.Snapshots(snapshot.Every(1))),
		"keyed":   daybook.Aggregate(a.App, define("keyed", aggregate.PartitionedBy(func(id string) string { return "key of " + id }))),
	}
	daybook.Command(a.App, "decided", a.items["cached"], func(c tokenDecided, state tokenCount) ([]tokenAdded, error) { return c.Steps[0].decide(state) })
	daybook.Handle(a.App, "keyed", func(ctx context.Context, _ string, c tokenKeyed) (bus.Reply, error) {
		return a.run(ctx, tokenScript(c))
	})
	daybook.Handle(a.App, "unkeyed", func(ctx context.Context, _ string, c tokenUnkeyed) (bus.Reply, error) {
		return a.run(ctx, tokenScript(c))
	}, bus.WithoutKey())
	for name, segments := range map[string]int{"inline": 0, "one": 1, "four": 4} {
		fold := func(c tokenCount, e projection.Event[tokenAdded]) tokenCount {
			if h := a.hold.Load(); h != nil && segments > 0 && h.view == name && h.id == e.Stream.ID {
				<-h.released
			}
			return c.evolve(e.Payload)
		}
		a.views[name] = projection.View[string, tokenCount]{
			Name: name, Version: 1, Events: tokenEvents, Segments: segments, Inline: segments == 0, SharedIDs: true,
			Folds: []projection.Fold[string, tokenCount]{projection.On(projection.ByStream, fold)},
		}
		a.Project(a.views[name])
	}
	return a
}

// tokenOpenApp returns a migrated App with its routes. It runs no workers.
func tokenOpenApp(t *testing.T, tenants bool, viewInterval time.Duration, mirrored ...string) *tokenApp {
	cfg := daybook.Config{Tenants: tenants}
	cfg.Store.ViewInterval = viewInterval
	a := tokenNewApp(pgtest.New(t), cfg)
	a.mirrors = map[string]*tokenMirror{}
	for _, view := range mirrored {
		m := new(tokenMirror)
		m.Mirror = projection.NewMirror(view, a.views[view], m.target.Apply)
		a.Mirror(m.Mirror)
		a.mirrors[view] = m
	}
	t.Cleanup(a.Close)
	livetest.Check(t, a.Migrate(t.Context()))
	if tenants {
		apptest.AddTenant(t, a.App, "acme")
		apptest.AddTenant(t, a.App, "zenith")
	}
	var err error
	a.api, err = commandhttp.New(commandhttp.Config{
		Bus: a.Bus(), Operations: a.Queue(), Patience: livetest.Timeout, MaxPatience: livetest.Timeout, Time: livetest.Timeout,
		Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError})),
		Caller: func(r *http.Request) (commandhttp.Caller, error) {
			return commandhttp.Caller{Tenant: r.Header.Get("Tenant")}, nil
		},
	})
	livetest.Check(t, err)
	t.Cleanup(a.api.Close)
	tokenRoute[tokenDecided](a.api, "decided")
	tokenRoute[tokenKeyed](a.api, "keyed")
	tokenRoute[tokenUnkeyed](a.api, "unkeyed")
	commandhttp.Query(a.api, "GET /views/{name}", commandhttp.Read[map[string]int]{
		SQLReads: commandhttp.NoSQL,
		Load: func(ctx context.Context, r *http.Request) (map[string]int, error) {
			return a.list(ctx, r.PathValue("name"))
		},
	})
	a.router = a.newRouter()
	return a
}

func tokenRoute[C any](api *commandhttp.API, form string) {
	commandhttp.Command(api, "POST /"+form+"/{id}", commandhttp.Endpoint[C]{To: func(r *http.Request, _ C) string { return r.PathValue("id") }})
}

func (a *tokenApp) list(ctx context.Context, view string, opts ...projection.ReadOption) (map[string]int, error) {
	counts := map[string]int{}
	for row, err := range a.views[view].All(ctx, a.pool, opts...) {
		if err != nil {
			return nil, err
		}
		counts[row.Key] = row.State.N
	}
	return counts, nil
}

func (i tokenItem) stream(ctx context.Context) eventstore.StreamID {
	return eventstore.StreamID{Category: i.Category, ID: i.id()}.InTenant(eventstore.MetadataFrom(ctx).Tenant)
}

func (a *tokenApp) run(ctx context.Context, script tokenScript) (reply bus.Reply, _ error) {
	for n, s := range script.Steps {
		token, err := a.step(ctx, n, s)
		if err != nil {
			return bus.Reply{}, err
		}
		if n == 0 && script.ReturnsFirst {
			reply.Token = token
		}
	}
	return reply, nil
}

func (a *tokenApp) step(ctx context.Context, n int, s tokenStep) (none eventstore.Token, err error) {
	items := a.items[s.Item.Category]
	switch s.Action {
	case tokenAdd, tokenEnsure:
		result, err := items.Handle(ctx, s.Item.id(), s.decide)
		return result.Token, err
	case tokenExclusive:
		result, err := items.Handle(ctx, s.Item.id(), s.decide, aggregate.Exclusive())
		return result.Token, err
	case tokenLoad:
		_, err = items.Load(ctx, s.Item.id())
		return none, err
	case tokenRead:
		for _, err := range a.Store().ReadStream(ctx, s.Item.stream(ctx), eventstore.Range{}) {
			if err != nil {
				return none, err
			}
		}
		return none, nil
	case tokenNested:
		outer, _ := bus.CommandFrom(ctx)
		s.Action = tokenEnsure
		reply, err := a.Send(ctx, s.Item.id(), tokenKeyed{Steps: []tokenStep{s}}, bus.WithKey(fmt.Sprint(outer.Key, "/", n)))
		return reply.Token, err
	case tokenAppend, tokenLockedAppend, tokenOwnTx:
		result, err := a.append(ctx, s)
		return result.Token, err
	}
	receipt, err := aggregate.Transact(ctx, a.Store(), func(w *aggregate.Work) error { return a.work(w, s) })
	if errors.Is(err, aggregate.ErrExists) {
		return none, nil
	}
	return receipt.Token, err
}

func (a *tokenApp) work(w *aggregate.Work, s tokenStep) (err error) {
	item := a.items[s.Item.Category].In(w, s.Item.id())
	switch s.Action {
	case tokenCreate:
		return item.Create(s.decide)
	case tokenBoundary, tokenBoundaryAdd:
		_, err = tokenGroups.Read(w, s.Item.Group)
	default:
		_, err = a.items[s.Other.Category].In(w, s.Other.id()).State()
	}
	if err != nil || s.Action == tokenBoundary {
		return err
	}
	return item.Decide(s.decide)
}

// append sets no partition key, so a stream of the category "keyed" that it creates is not where its type would put it.
func (a *tokenApp) append(ctx context.Context, s tokenStep) (result eventstore.AppendResult, err error) {
	event, err := tokenEvents.Encode(tokenAdded{s.Item.Group})
	if err != nil {
		return result, err
	}
	write := eventstore.To(s.Item.stream(ctx), eventstore.AnyVersion, event)
	switch s.Action {
	case tokenLockedAppend:
		err = a.Store().WithStreamsLocked(ctx, nil, []eventstore.StreamID{write.Stream}, func(ctx context.Context, locked eventstore.LockedStreams) (err error) {
			result, err = locked.Append(ctx, write)
			return err
		})
	case tokenOwnTx:
		err = pgx.BeginFunc(ctx, a.pool, func(tx pgx.Tx) (err error) {
			result, err = a.WithTx(tx).Append(ctx, write)
			return err
		})
	default:
		result, err = a.Store().Append(ctx, write)
	}
	return result, err
}
