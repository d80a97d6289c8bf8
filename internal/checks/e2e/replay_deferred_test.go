package e2e_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/checks/catchup"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/projection"
)

func TestDeferredEventIsAwaitedUntilTheSwitch(t *testing.T) {
	version := func(n int, result error) projection.Projection {
		return projection.Projection{Name: "receipts", Version: n, ForeignTables: true, Effects: projection.FromBeginning, Events: apptest.Events, Handlers: []projection.Handler{
			projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Placed]) error { return result }),
		}}
	}
	catchUp := func(r *receiptFixture, p projection.Projection, token eventstore.Token) error {
		livetest.Check(r.t, projector.Install(r.t.Context(), r.pool, p))
		runner, err := projector.NewRunner(r.pool, r.store.Log(), projection.Config{Attempts: 1}, p)
		livetest.Check(r.t, err)
		return catchup.To(r.t.Context(), r.pool, runner.Run, projection.NewWaiter(r.pool, projection.WaiterConfig{}), token, []projection.Named{p})
	}
	fixed, manual := version(2, nil), version(2, nil)
	manual.ManualSwitch = true
	deploy := func(r *receiptFixture) *daybook.App {
		return apptest.Start(r.t, apptest.New(r.t, r.pool, func(app *daybook.App) { app.Project(fixed) }))
	}
	for name, wait := range map[string]func(*receiptFixture, eventstore.Token) error{
		"WaitIdle": func(r *receiptFixture, _ eventstore.Token) error { return apptest.WaitIdle(r.t, deploy(r)) },
		"WaitFor": func(r *receiptFixture, token eventstore.Token) error {
			deploy(r)
			ctx, cancel := context.WithTimeout(r.t.Context(), livetest.Timeout)
			defer cancel()
			return projection.NewWaiter(r.pool, projection.WaiterConfig{}).WaitFor(ctx, token, fixed)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReceiptFixture(t)
			token := apptest.PlaceOrder(t, r.app, "a").Token
			for _, p := range []projection.Projection{version(1, errors.New("bug")), manual} { // neither version can finish without an operator
				if err := catchUp(r, p, token); !errors.Is(err, projection.ErrParked) {
					t.Fatalf("version %d: %v, want ErrParked", p.Version, err)
				}
			}
			livetest.Check(t, wait(r, token))
			if state := livetest.QueryValue[string](t, r.pool, "SELECT state FROM daybook.letters WHERE version = 2"); state != "applied" {
				t.Errorf("the deferred event has state %s, want applied", state)
			}
		})
	}
}

func TestDeferredEventResumesInARetiredVersion(t *testing.T) {
	r := newReceiptFixture(t)
	var fixed atomic.Bool
	r.deploy(1, nil)
	r.deploy(2, func(string) bool { return !fixed.Load() })
	r.wantActive(2, 0, 4)
	r.place("a", "a")
	livetest.Until(t, r.pool, "both versions block the key", "SELECT count(*) = 2 FROM daybook.parked")
	fixed.Store(true)
	livetest.Check(t, pgx.BeginFunc(t.Context(), r.pool, func(tx pgx.Tx) error {
		retry := &pgx.Batch{}
		parking.Owner{Consumer: "receipts", Version: 2}.RetryNow(retry, nil, false)
		return errors.Join(registry.Fence(t.Context(), tx, registry.Ref{Name: "receipts", Version: 2}), tx.SendBatch(t.Context(), retry).Close())
	}))
	livetest.Until(t, r.pool, "the retired version catches up", "SELECT count(*) = 2 FROM receipts_v1.receipts")
	r.wantActive(2, 2, 4)
}
