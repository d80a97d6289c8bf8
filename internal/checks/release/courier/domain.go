package main

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

// provider records every call. The row of a target in the table moods makes its calls hang, fail or be refused.
type provider struct {
	pool    *pgxpool.Pool
	process string
}

const providerTables = `
CREATE TABLE IF NOT EXISTS public.moods (target text PRIMARY KEY, mood text);
CREATE TABLE IF NOT EXISTS public.calls (id serial, target text, n int, process text, outcome text DEFAULT 'running')`

func (p provider) call(ctx context.Context, m mail) error {
	const (
		begin = `INSERT INTO public.calls (target, n, process) VALUES ($1, $2, $3) RETURNING id`
		ask   = `SELECT coalesce((SELECT mood FROM public.moods WHERE target = $1), 'ok')`
	)
	steady := context.WithoutCancel(ctx)
	var id int
	check(p.pool.QueryRow(steady, begin, m.Target, m.N, p.process).Scan(&id))
	var outcome string
	for poll := time.Tick(50 * time.Millisecond); ; <-poll {
		check(p.pool.QueryRow(steady, ask, m.Target).Scan(&outcome))
		if outcome != "hang" {
			break
		} else if ctx.Err() != nil {
			outcome = "interrupted"
			break
		}
	}
	must(p.pool.Exec(steady, `UPDATE public.calls SET outcome = $2 WHERE id = $1`, id, outcome))
	switch err := errors.New(outcome); outcome {
	case "interrupted":
		return ctx.Err()
	case "busy":
		return bus.RetryAfter(500*time.Millisecond, err)
	case "broken":
		return bus.Permanent(err)
	case "refuse":
		return bus.Refuse("refused", err)
	}
	return nil
}

type (
	mail struct {
		Target string
		N      int
	}
	bulk mail
	fax  mail
	push mail

	posted struct{}
)

func handle[C mail | bulk | fax | push](c *courier, name string, opts ...bus.TypeOption) {
	opts = append(opts, bus.WithoutKey(), bus.Target(func(m C) string { return mail(m).Target }))
	bus.Handle(c.app.Bus(), bus.TypeOf[C](name, opts...), func(ctx context.Context, m C) (bus.Reply, error) {
		return bus.Reply{}, c.call(ctx, mail(m))
	})
}

// step returns a call to the target PARCEL.name.
func (c *courier) step(name string) saga.Command[mail] {
	return saga.Call(func(ctx context.Context, parcel mail, _ saga.Invocation) (struct{}, error) {
		return struct{}{}, c.call(ctx, mail{parcel.Target + "." + name, 1})
	}, nil)
}

func (c *courier) register(extra string) {
	handle[mail](c, "mail")
	handle[bulk](c, "bulk", bus.WithLimit(&bus.Limit{PerSecond: 4}))
	switch extra {
	case "fax":
		handle[fax](c, "fax")
	case "push":
		handle[push](c, "push")
	}
	events := eventstore.NewCatalog(eventstore.TypeOf[posted]("parcel.posted"))
	c.parcels = daybook.Aggregate(c.app, aggregate.Define("parcel", func(n int, _ any) int { return n + 1 }, events))
	c.app.Sagas(saga.FromBeginning(saga.Define(saga.Process[mail]{
		Name: "delivery", Version: 1, Events: events,
		Start: saga.StartOn(func(e saga.Event[posted]) mail { return mail{Target: e.Stream.ID} }),
		Steps: []saga.Step[mail]{
			{Name: "book", Do: c.step("book"), Undo: c.step("unbook")},
			{Name: "ship", Do: c.step("ship"), Pivot: true},
		},
	})))
}
