package daybook

import (
	"context"
	"fmt"
	"reflect"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/base/inner"
)

var errWriteWhileDeciding = fmt.Errorf("daybook: %w: %s", aggregate.ErrMisuse, stage.WriteWhileDeciding)

// Transaction registers a command that reads and changes any number of aggregates, and stores all their events in one
// append. decide reaches them through [aggregate.Repository.In], and returns the command's result. Use struct{} as R
// for a command without one.
//
// decide has the contract of the function of [aggregate.Transact]: it may run more than once, and has no effect outside w.
// A command, an append or a Load of the present with its context fails with [aggregate.ErrMisuse]. Its error is a refusal,
// unless it comes from a database or the network. In both cases nothing is stored.
//
// [App.Call] returns the result, and a duplicate gets the first one. R must be a type that [eventstore.Msgpack] can store.
// Its personal values, and a result above 1 MiB, are not stored with the key. For a duplicate, decide computes them again
// from the states that the first call saw.
//
// The command is sent like one of [Command], but its id is optional. Queued commands with the same id run in order. An
// expected version needs the id or the stream's name of the aggregate that it refers to.
func Transaction[C, R any](app *App, name string, decide func(ctx context.Context, w *aggregate.Work, command C) (R, error),
	opts ...aggregate.HandleOption) {
	TransactionWith(app, name, decide, nil, opts...)
}

// TransactionWith is like [Transaction], but takes an option for the command's type, usually [bus.Upcasters]. The option
// may be nil.
func TransactionWith[C, R any](app *App, name string, decide func(ctx context.Context, w *aggregate.Work, command C) (R, error),
	option bus.TypeOption, opts ...aggregate.HandleOption) {
	if option == nil {
		option = bus.Upcasters()
	}
	opts = append([]aggregate.HandleOption{aggregate.WithObserver(app.cfg.Observer)}, opts...)
	app.register(func(*wiring.Program) error {
		bus.HandleTransaction(app.bus, bus.TypeOf[C](name, option), app.Store(), decide, opts...)
		return nil
	})
}

// Call is [App.Send] for a command with a result, which [Transaction] or [aggregate.Returns] declares:
//
//	receipt, reply, err := app.Call[Receipt](ctx, "", Pay{From: "ada", To: "bob", Cents: 40}, bus.WithKey(key))
//
// If R is not that result's type, Call returns a [*bus.InvalidCommandError], and the command does not run.
func (a *App) Call[R any](ctx context.Context, id string, command any, opts ...bus.SendOption) (R, bus.Reply, error) {
	reply, err := a.call(ctx, reflect.TypeFor[R](), id, command, opts)
	result, _ := reply.Result.(R)
	return result, reply, err
}

func (a *App) call(ctx context.Context, result reflect.Type, id string, command any, opts []bus.SendOption) (bus.Reply, error) {
	if err := a.checkWiring(); err != nil {
		return bus.Reply{}, err
	}
	if err := inner.Of(a.bus).CheckResult(reflect.TypeOf(a.payloadOf(command)), result); err != nil {
		return bus.Reply{}, err
	}
	return a.Send(ctx, id, command, opts...)
}

// Call is [App.Call] in the transaction.
func (t Tx) Call[R any](ctx context.Context, id string, command any, opts ...bus.SendOption) (R, bus.Reply, error) {
	return t.app.Call[R](t.Context(ctx), id, command, opts...)
}

// Call is [App.Call] on the shard of the context's tenant.
func (s *Shards) Call[R any](ctx context.Context, id string, command any, opts ...bus.SendOption) (R, bus.Reply, error) {
	reply, err := onShard(ctx, s, func(app *App) (bus.Reply, error) { return app.call(ctx, reflect.TypeFor[R](), id, command, opts) })
	result, _ := reply.Result.(R)
	return result, reply, err
}
