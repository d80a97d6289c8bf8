// Command teller is the App of the tests of old processes, which build it against release 0.7 and the working tree.
// DAYBOOK_DATABASE_URL names its database.
//
//	teller migrate      install or upgrade the schema
//	teller grants ROLE  print the grants
//	teller [FLAGS]      run until standard input ends
//
// Each line of standard input is "ACTION ACCOUNT", where the action is send, enqueue, open or forget. The process runs it
// in the background, and then prints the line with "ok" or "failed". The line "go on" ends all holds.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

type (
	opened    struct{}
	deposited struct{ Cents int64 }

	open    struct{}
	deposit struct {
		Account string
		Cents   int64
	}

	account struct{ Cents int64 }
	welcome struct{ Account string }
)

var events = eventstore.NewCatalog(
	eventstore.TypeOf[opened]("account.opened"), eventstore.TypeOf[deposited]("account.deposited", eventstore.EncodedAs(eventstore.JSON)))

type teller struct {
	app   *daybook.App
	pool  *pgxpool.Pool
	holds []string
	goOn  chan struct{}
}

// hold keeps a piece of work in hand until the holds end, if the flag -hold names it. It ignores every context, as a
// frozen process does.
func (t *teller) hold(work string) {
	if slices.Contains(t.holds, work) {
		fmt.Println("holding", work)
		<-t.goOn
	}
}

func (t *teller) view(name string, inline bool) projection.View[string, account] {
	return projection.View[string, account]{Name: name, Version: 1, Events: events, Inline: inline, Folds: []projection.Fold[string, account]{
		projection.On(projection.ByStream, func(a account, e projection.Event[deposited]) account {
			t.hold(name + "/" + e.Stream.ID)
			return account{a.Cents + e.Payload.Cents}
		}),
	}}
}

// register gives every account that is opened 100 cents from a saga, and 10,000 from a timer.
func (t *teller) register() {
	accounts := daybook.Aggregate(t.app, aggregate.Define("account", func(n int, _ any) int { return n + 1 }, events))
	daybook.Command(t.app, "account.open", accounts, func(_ open, stored int) ([]any, error) {
		if stored > 0 {
			return nil, nil
		}
		return []any{opened{}}, nil
	})
	daybook.Command(t.app, "account.deposit", accounts, func(d deposit, _ int) ([]any, error) {
		t.hold("command/" + d.Account)
		return []any{deposited{d.Cents}}, nil
	})
	totals := t.view("totals", true)
	t.app.Project(t.view("balances", false), totals)
	t.app.Mirror(projection.NewMirror("copies", totals, t.copyTotals))
	t.app.Sagas(saga.FromBeginning(saga.Define(saga.Process[welcome]{
		Name: "welcome", Version: 1, Events: events,
		Start: saga.StartOn(func(e saga.Event[opened]) welcome {
			t.hold("saga/" + e.Stream.ID)
			return welcome{e.Stream.ID}
		}).HoldSecond(),
		Steps: []saga.Step[welcome]{
			{Name: "greet", NothingToUndo: "it only greets", Do: saga.Call(func(_ context.Context, w welcome, _ saga.Invocation) (struct{}, error) {
				t.hold("call/" + w.Account)
				return struct{}{}, nil
			}, nil)},
			{Name: "bonus", Pivot: true, Do: saga.Send(func(w welcome) (string, deposit) { return w.Account, deposit{w.Account, 100} })},
		},
	})))
	t.app.Sagas(saga.FromBeginning(saga.After("interest", time.Hour, events,
		saga.When(func(e saga.Event[opened]) (string, deposit) { return e.Stream.ID, deposit{e.Stream.ID, 10_000} }), saga.Unless(), saga.HoldSecond())))
	t.app.Schedule(schedule.Job{Name: "fees", Cron: "* * * * * *", Missed: schedule.Once, Run: func(ctx context.Context, _ schedule.Firing) error {
		t.hold("job")
		_, err := t.app.Send(ctx, "fees", open{})
		return err
	}})
}

func (t *teller) copyTotals(ctx context.Context, changes []projection.Change[string, account]) error {
	for _, c := range changes {
		const sql = `INSERT INTO public.copies VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET cents = $2`
		if _, err := t.pool.Exec(ctx, sql, c.Key, c.State.Cents); err != nil {
			return err
		}
	}
	return nil
}

func (t *teller) serve(ctx context.Context) error {
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		line := lines.Text()
		if line == "go on" {
			close(t.goOn)
			continue
		}
		go func() {
			if err := t.act(ctx, line); err != nil {
				log.Println(line, err)
				fmt.Println(line, "failed")
			} else {
				fmt.Println(line, "ok")
			}
		}()
	}
	return nil
}

func (t *teller) act(ctx context.Context, line string) (err error) {
	switch action, id, _ := strings.Cut(line, " "); action {
	case "send":
		_, err = t.app.Send(ctx, id, deposit{id, 1})
	case "enqueue":
		_, err = t.app.Enqueue(ctx, id, deposit{id, 10})
	case "open":
		_, err = t.app.Send(ctx, id, open{})
	case "forget":
		err = t.app.Erasures().Start(ctx, erasure.Request{Subject: id, Actor: "teller", Reason: "test"})
	default:
		err = fmt.Errorf("the action %q is unknown", action)
	}
	return err
}

func main() {
	api := flag.Bool("api", false, "run no workers")
	holds := flag.String("hold", "", "the work to keep in hand, separated by commas")
	flag.Parse()
	cfg := daybook.Config{MaxConns: 12}
	if *api {
		cfg.Roles = []daybook.Role{daybook.API}
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	pool, err := pgxpool.New(ctx, os.Getenv("DAYBOOK_DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	t := &teller{app: daybook.New(pool, cfg), pool: pool, holds: strings.Split(*holds, ","), goOn: make(chan struct{})}
	defer t.app.Close()
	t.register()
	switch flag.Arg(0) {
	case "migrate":
		err = t.app.Migrate(ctx)
	case "grants":
		var script string
		script, err = postgres.GrantsScript("", flag.Arg(1))
		fmt.Print(script)
	default:
		err = t.app.Run(ctx, t.serve)
	}
	if err != nil {
		log.Fatal(err)
	}
}
