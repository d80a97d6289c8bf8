package e2e_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// callReadTracer is a pgx tracer that counts the reads of the log and the dispatcher's reads of saga commands.
type callReadTracer struct {
	outboxTracer
	reads atomic.Int64
}

func (c *callReadTracer) TraceBatchQuery(_ context.Context, _ *pgx.Conn, d pgx.TraceBatchQueryData) {
	if strings.Contains(d.SQL, "current_setting('daybook.safe'") || strings.Contains(d.SQL, "c.resent_at IS NOT NULL,") {
		c.reads.Add(1)
	}
}

// A quiet process does not query for the start event and the calls that it has just committed. Without that, every saga
// here would need seven such reads. A poll can fall into any saga, so one saga without a read suffices.
func TestSagaOfCallsDoesNotReadItsOwnCommitsAgain(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const steps = 3
	type state struct{ Step int }
	c, cfg := new(callReadTracer), pgtest.New(t).Config()
	cfg.ConnConfig.Tracer = c
	pool := livetest.Connect(t, cfg)
	readsAtLastCall := make(chan int64, 1)
	call := func(_ context.Context, s state, _ saga.Invocation) (int, error) {
		if s.Step == steps-1 {
			select {
			case readsAtLastCall <- c.reads.Load():
			default: // a repeated call
			}
		}
		return s.Step + 1, nil
	}
	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		p := saga.Process[state]{
			Name: "calls", Version: 1, Events: apptest.Events, Start: saga.StartOn(func(saga.Event[apptest.Placed]) state { return state{} }),
		}
		for n := range steps {
			do := saga.Call(call, func(_ state, next int) state { return state{next} })
			p.Steps = append(p.Steps, saga.Step[state]{Name: fmt.Sprint("s", n), Pivot: n == 0, Do: do})
		}
		app.Sagas(saga.Define(p))
	}))
	orders := 0
	livetest.Eventually(t, "a saga reaches its last call without a read", func() bool {
		orders++
		before := c.reads.Load()
		apptest.PlaceOrder(t, app, fmt.Sprint(orders))
		return <-readsAtLastCall == before
	})
	livetest.Until(t, pool, "all sagas have completed", "SELECT count(*) = $1 FROM daybook.sagas WHERE state = 'completed'", orders)
}
