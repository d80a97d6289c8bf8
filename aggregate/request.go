package aggregate

import (
	"cmp"
	"context"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	httporigin "github.com/daybook-go/daybook/internal/base/ctxvalue/origin"
)

// executeInRequest executes a command for the handler of a request behind the middleware of package commandhttp. The
// command fails before it writes if it would ignore the request's key or precondition.
func (c *command) executeInRequest(ctx context.Context, request *httporigin.Request) (receipt Receipt, err error) {
	ctx = httporigin.Without(ctx)
	done := new(covered.Set)
	c.covered = done
	c.inRequest = true
	unused := *c
	isTransact := len(c.streams) == 0
	versioned := c.config.expectedVersion != nil || versionFromContext(ctx) != nil
	err = request.Conditional(ctx, versioned, func(expected *eventstore.ExpectedVersion) (err error) {
		*c = unused
		ctx := ctx
		switch {
		case expected == nil:
		case isTransact:
			ctx = aggregates.ContextWithVersion(ctx, *expected)
			c.requireVersion(ctx)
		default:
			c.config.expectedVersion = expected
		}
		receipt, err = c.executeUnder(ctx, request)
		return err
	})
	c.cover(err)
	c.covered = nil // the request has it, and knows whether its transaction commits
	request.NoteWrite(ctx, done, httporigin.Ending{Err: err, Token: receipt.Token, Repeated: receipt.Repeated})
	return receipt, err
}

// executeUnder executes the command under the keys of a request.
func (c *command) executeUnder(ctx context.Context, request *httporigin.Request) (Receipt, error) {
	option := cmp.Or(c.config.key, keyFromContext(ctx))
	place := httporigin.Place{Store: c.store, Scope: cmp.Or(request.Scope, aggregates.ScopeOf(eventstore.MetadataFrom(ctx)))}
	switch {
	case option != nil && request.Keys.IsNamed(option.key):
		return c.executeNamed(ctx, request.Keys, *option)
	case option != nil, !request.Keys.HasKey():
	case joined.Active(ctx):
		if err := request.Keys.Guard(ctx, httporigin.Series{Store: c.store.Epoch()}, place); err != nil {
			return Receipt{}, fmt.Errorf("aggregate: %s: %w", c.operation, err)
		}
	default:
		run := c.run
		c.run = func(w *Work) error {
			if err := run(w); err != nil || !w.hasEvents() {
				return err
			}
			return misuse("%s would ignore the request's idempotency key, so a retry would repeat it: send a command, or pass "+
				"aggregate.WithIdempotencyKey(commandhttp.KeyFor(ctx, name), aggregate.ForRequest(body))", c.operation)
		}
	}
	return c.execute(ctx)
}

// executeNamed executes a command whose key is from commandhttp.KeyFor.
func (c *command) executeNamed(ctx context.Context, keys *httporigin.Keys, option IdempotencyOption) (receipt Receipt, err error) {
	place := httporigin.Place{Store: c.store, Scope: aggregates.ScopeOf(eventstore.MetadataFrom(ctx))}
	if option.scope != nil {
		place.Scope = *option.scope
	}
	err = keys.Send(ctx, httporigin.Command{
		Key: option.key, Place: place,
		Send: func(ctx context.Context, key string) (_ httporigin.State, err error) {
			option.key = key
			c.config.key = &option
			switch receipt, err = c.execute(ctx); {
			case receipt.Repeated:
				return httporigin.Repeated, err
			case c.key != nil && c.key.stored:
				return httporigin.Own, err
			}
			return httporigin.Unknown, err
		},
	})
	return receipt, err
}
