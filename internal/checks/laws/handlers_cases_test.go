package laws

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

func TestOnlyDecisionsAndDeclaredHandlersLoadThePresent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	s := newHandlersShop(t, daybook.New(pool, daybook.Config{MaxConns: apptest.FewConns}))
	elsewhere := newHandlersShop(t, daybook.New(pgtest.New(t), daybook.Config{MaxConns: apptest.FewConns}))
	load := s.reads()["plain"]
	want := map[string]int{}
	add := func(name string, loads projection.LoadTime, region int, read regionRead) {
		p := handlersProjection(name, read)
		p.Loads, want[name] = loads, region
		s.Project(p)
	}
	refused := func(read regionRead) regionRead {
		return func(ctx context.Context, tx pgx.Tx, e handlersSale) (int, error) {
			region, err := read(ctx, tx, e)
			if errors.Is(err, eventstore.ErrInvalid) && strings.Contains(err.Error(), "Loads: projection.Present") {
				return -1, nil
			}
			return region, err
		}
	}
	add("present", projection.Present, 2, load)
	add("present_stream", projection.Present, 2, s.reads()["stream"])
	add("other_store", 0, -1, refused(elsewhere.reads()["plain"]))
	add("other_stream", 0, -1, refused(elsewhere.reads()["stream"]))
	add("other_declared", projection.Present, 7, elsewhere.reads()["plain"])
	// The result has the decision's own state, its load with the handler's context, and a load after the command.
	add("decision", 0, 221, func(ctx context.Context, tx pgx.Tx, e handlersSale) (digits int, _ error) {
		_, err := s.customers.Handle(ctx, "ann", func(own int) ([]handlersMoved, error) {
			loaded, err := load(ctx, tx, e)
			digits = 100*own + 10*loaded
			return nil, err
		})
		after, loadErr := load(ctx, tx, e)
		return digits + after, errors.Join(err, loadErr)
	})
	add("unit_of_work", 0, 2, func(ctx context.Context, tx pgx.Tx, e handlersSale) (region int, _ error) {
		_, err := aggregate.Transact(ctx, s.Store(), func(*aggregate.Work) (err error) {
			region, err = load(ctx, tx, e)
			return err
		})
		return region, err
	})
	livetest.Check(t, errors.Join(s.Migrate(t.Context()), elsewhere.Migrate(t.Context())))
	elsewhere.move(t, "ann", 7)
	s.move(t, "ann", 1)
	s.sell(t, "ann")
	s.move(t, "ann", 2)
	livetest.Check(t, apptest.WaitIdle(t, apptest.Start(t, s.App)))
	for name, want := range want {
		if got := livetest.QueryValue[int](t, pool, regionsSQL(name)); got != want {
			t.Errorf("%s: got %d, want %d", name, got, want)
		}
	}
}

func TestHandlerReadsOnlyTheProjectionsThatItDeclares(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	regions := func(name string, inline bool) projection.View[string, int] {
		return projection.View[string, int]{Name: name, Version: 1, Inline: inline, Events: handlersMoves, Folds: []projection.Fold[string, int]{
			projection.On(projection.ByStream, func(_ int, e projection.Event[handlersMoved]) int { return e.Payload.Region }),
		}}
	}
	count := func(view projection.View[string, int]) regionRead {
		return func(ctx context.Context, _ pgx.Tx, _ handlersSale) (int, error) {
			n, err := view.Count(ctx, pool, projection.Query{})
			return int(n), err
		}
	}
	lagging, inStep := regions("lagging", false), regions("in_step", true)
	deploy := func(inlineReads []string, reads ...string) handlersShop {
		s := newHandlersShop(t, daybook.New(pool, daybook.Config{MaxConns: apptest.FewConns}))
		byPool := handlersProjection("by_pool", count(lagging))
		bySQL := handlersProjection("by_sql", func(ctx context.Context, tx pgx.Tx, _ handlersSale) (n int, err error) {
			err = tx.QueryRow(ctx, "SELECT count(*) FROM readmodels.lagging").Scan(&n)
			return n, err
		})
		inline, inlineInStep := handlersProjection("inline_lagging", count(lagging)), handlersProjection("inline_in_step", count(inStep))
		byPool.Reads, bySQL.Reads, inline.Reads, inline.Inline, inlineInStep.Inline = reads, reads, inlineReads, true, true
		s.Project(lagging, inStep, byPool, bySQL, inline, inlineInStep)
		apptest.Start(t, s.App)
		return s
	}
	const line, rows = `Reads: []string{"lagging"}`, "SELECT (SELECT count(*) FROM by_pool_v1.by_pool) + (SELECT count(*) FROM by_sql_v1.by_sql)"
	s := deploy(nil)
	_, err := s.tills.Handle(t.Context(), "ann", func(int) ([]handlersSold, error) { return []handlersSold{{"ann"}}, nil })
	apptest.WantError(t, err, "inline_lagging", line)
	s.Close()

	s = deploy([]string{"lagging"})
	s.sell(t, "ann")
	livetest.Until(t, pool, "both readers stop", "SELECT count(*) = 2 FROM daybook.consumers WHERE state = 'stopped' AND strpos(reason, $1) > 0", line)
	if n := livetest.QueryValue[int](t, pool, rows); n != 0 {
		t.Errorf("the readers have committed %d rows", n)
	}
	s.Close()

	deploy([]string{"lagging"}, "lagging")
	livetest.Until(t, pool, "both readers continue", rows+" = 2")
}

func TestNewProjectionDeclaresWhereItsEffectsStart(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	mail := func(ctx context.Context, tx pgx.Tx, topic, key string) error {
		return outbox.Enqueue(ctx, tx, outbox.Message{Topic: topic, Key: key, Type: "mail", Data: []byte("{}")})
	}
	build := func(starts map[string]projection.Start) handlersShop {
		s := newHandlersShop(t, daybook.New(pool, daybook.Config{MaxConns: apptest.FewConns}))
		s.Relay(apptest.NewRecorder())
		for name, start := range starts {
			p := handlersProjection(name, func(ctx context.Context, tx pgx.Tx, e handlersSale) (int, error) {
				return 0, mail(ctx, tx, name, e.Payload.Customer)
			})
			p.Effects = start
			s.Project(p, window.New(window.Config[int]{
				Name: name + "_window", Version: 1, Events: handlersSales, Windows: window.Tumbling(time.Second), Effects: start,
				Folds: []window.Fold[int]{window.On(
					func(e handlersSale) (string, time.Time) {
						return e.Payload.Customer, time.Unix(e.Position.Ordinal(), 0)
					},
					func(n int, _ handlersSale) (int, error) { return n + 1, nil })},
				OnFire: func(ctx context.Context, tx pgx.Tx, r window.Row[int]) error {
					return mail(ctx, tx, name+"_window", r.Key)
				},
			}))
		}
		return s
	}
	first := build(nil)
	livetest.Check(t, first.Migrate(t.Context()))
	for _, customer := range []string{"ann", "bob", "cat"} {
		first.sell(t, customer)
	}
	first.Close()
	apptest.WantError(t, build(map[string]projection.Start{"receipts": 0}).Migrate(t.Context()), `"receipts"`, `"receipts_window"`, "Effects: projection.FromNow")

	s := build(map[string]projection.Start{"recent": projection.FromNow, "complete": projection.FromBeginning})
	livetest.Check(t, s.Migrate(t.Context()))
	s.sell(t, "dan")
	apptest.Start(t, s.App)
	beforeAndAfterRebuild(t, s.App, pool, []string{"recent", "recent_window"}, func(when string) {
		for topic, want := range map[string]string{"recent": "[dan]", "complete": "[ann bob cat dan]", "recent_window": "[cat]", "complete_window": "[ann bob cat]"} {
			if got := fmt.Sprint(livetest.QueryColumn[string](t, pool, "SELECT key FROM daybook.outbox WHERE topic = $1 ORDER BY key", topic)); got != want {
				t.Errorf("%s, %s: mailed %s, want %s", topic, when, got, want)
			}
		}
		if rows := livetest.QueryColumn[int](t, pool, regionsSQL("recent")); len(rows) != 4 {
			t.Errorf("%s: got %d rows, want one for each sale", when, len(rows))
		}
	})
}

func TestQueueSendsAnArgumentThatItCannotCopy(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	s := newHandlersShop(t, daybook.New(pool, daybook.Config{MaxConns: apptest.FewConns}))
	p := handlersProjection("numbers", nil)
	p.Handlers[0] = projection.Handle(func(ctx context.Context, _ pgx.Tx, _ handlersSale) error {
		n := pgtype.Numeric{Int: big.NewInt(1), Valid: true}
		for i := range int64(3) {
			n.Int.SetInt64(i + 1)
			projection.Queue(ctx, "INSERT INTO numbers VALUES ($1, jsonb_build_object('region', $2::numeric))", i, n)
		}
		return nil
	})
	s.Project(p)
	apptest.Start(t, s.App)
	s.sell(t, "ann")
	livetest.Check(t, apptest.WaitIdle(t, s.App))
	if got := livetest.QueryColumn[int](t, pool, regionsSQL("numbers")); !slices.Equal(got, []int{1, 2, 3}) {
		t.Errorf("got %v, want 1, 2 and 3", got)
	}
}
