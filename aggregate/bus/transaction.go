package bus

import (
	"context"
	"fmt"
	"reflect"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
)

// HandleTransaction registers on App.Bus what daybook.Transaction does. store must be that of the repositories. It panics
// in the same cases as [Handle], and if R cannot be stored.
func HandleTransaction[C, R any](b *Bus, t CommandType[C], store aggregate.Store,
	decide func(context.Context, *aggregate.Work, C) (R, error), opts ...aggregate.HandleOption) {
	r := registrationOf(&t)
	if decide == nil {
		r.fail("the function is nil: pass the one that decides the command")
	}
	r.addTransaction(b, store, reflect.TypeFor[R](), opts, func(ctx context.Context, w *aggregate.Work, payload any) (any, error) {
		result, err := decide(ctx, w, payload.(C))
		return &result, err
	})
}

// addTransaction is the part of [HandleTransaction] that is not compiled again for each type.
func (r *registration) addTransaction(b *Bus, store aggregate.Store, result reflect.Type, opts []aggregate.HandleOption,
	decide func(ctx context.Context, w *aggregate.Work, payload any) (any, error)) {
	if result == reflect.TypeFor[struct{}]() {
		result = nil
	}
	execute, err := aggregates.NewTransaction(store, result, &b.refusals, opts)
	if err != nil {
		r.fail("%v", err)
	}
	r.add(b, routing{ofWork: true, result: result}, func(ctx context.Context, c *Command) (Reply, error) {
		if c.state.stage != nil {
			ctx = stage.Activate(ctx, c.state.stage)
		}
		done, err := execute(ctx, c.state.now, func(ctx context.Context, w *aggregate.Work, now time.Time) (any, error) {
			return decide(ctx, w, c.payloadAt(now))
		})
		return Reply{
			Stream: done.Stream, Version: done.Version, Token: done.Token, Result: done.Result,
			Attempts: done.Attempts, Repeated: done.Repeated, Refused: done.Refused && !isTransient(err),
		}, err
	})
}

// CheckResult returns an error unless the commands of a Go type declare that result.
func (b internals) CheckResult(payload, result reflect.Type) error {
	r, err := b.routeOf(payload)
	switch {
	case err != nil:
		return err
	case r.result == nil:
		return &InvalidCommandError{Type: r.name, Err: fmt.Errorf("it declares no result: use Send, or declare a %s with daybook.Transaction or aggregate.Returns", result)}
	case r.result != result:
		return &InvalidCommandError{Type: r.name, Err: fmt.Errorf("its result is a %s, not a %s: write Call[%[1]s]", r.result, result)}
	}
	return nil
}
