package daybook

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// ErrNoInstance reports that a saga has no instance with the given key. It never started, or it ended more than
// Config.Sagas.KeepEnded ago. It is the same error as admin.ErrNoInstance.
var ErrNoInstance = sentinel.ErrNoInstance

// ReadSaga returns the state and progress of the latest run of an instance. name is that of a registered [saga.Process]
// or [saga.Flow], and S is the type of its state. If its versions have different types, pass any, or an interface that
// all of them implement. If the tenant of ctx has no such instance, the error matches [ErrNoInstance].
//
// A saga starts shortly after its start event is stored. To see your own write, pass its token. ReadSaga then first waits
// until the saga has reacted to the write, so give ctx a deadline. The wait fails like [projection.Waiter.WaitFor].
// In a route of package commandhttp, ReadSaga also waits for the request's token.
//
// ReadSaga works in every role, and takes no lock. It uses the pool passed to [New], for one round trip apart from the wait
// and from keys that are not cached. If the instance is behind its time, further statements find out whether it is stuck.
func ReadSaga[S any](ctx context.Context, app *App, name, key string, atLeast ...eventstore.Token) (saga.Progress[S], error) {
	p, err := readSaga[S](ctx, app, name, key, atLeast)
	if err != nil {
		return p, fmt.Errorf("daybook: read %.100q of saga %q: %w", key, name, err)
	}
	return p, nil
}

func readSaga[S any](ctx context.Context, app *App, name, key string, atLeast []eventstore.Token) (p saga.Progress[S], _ error) {
	r, err := app.open(ctx)
	if err != nil {
		return p, err
	}
	if err := app.wiring.CheckSagaHasState(name); err != nil {
		return p, err
	}
	tenant, err := r.store.Tenant(ctx)
	if err != nil {
		return p, err
	}
	if flow.CheckKey(key) != nil { // the database might reject it
		return p, ErrNoInstance
	}
	events := sagaEvents{Store: app.cfg.Schema, Name: registry.SagaConsumer(name), Version: sagaConsumerVersion}
	if err := events.wait(ctx, app.pool, atLeast); err != nil {
		return p, fmt.Errorf("wait until a process with the Sagas role has processed the write: %w", err)
	}
	//lint:ignore SA1019 ReadProgress is deprecated only for applications.
	return saga.ReadProgress[S](ctx, r.sagas, flow.Ref{Saga: name, Key: tenancy.Prefix(tenant, key)})
}

// sagaConsumerVersion is the version of every saga's consumers, whatever that of its definition.
const sagaConsumerVersion = 1

// sagaEvents identifies the consumer of a saga's events, which has checkpoints like a projection.
type sagaEvents consumer.Ref

func (e sagaEvents) ConsumerRef() consumer.Ref { return consumer.Ref(e) }

// wait waits for the tokens, and for those of the request of ctx.
func (e sagaEvents) wait(ctx context.Context, db projection.Querier, tokens []eventstore.Token) error {
	waiter := projection.NewWaiter(db, projection.WaiterConfig{})
	for _, token := range tokens {
		if err := waiter.WaitFor(ctx, token, e); err != nil {
			return err
		}
	}
	return waiter.WaitForRequest(ctx, e)
}
