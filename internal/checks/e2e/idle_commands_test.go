package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
)

type notifyCustomer struct{}

// flakyProvider is a handler that fails until it is up.
type flakyProvider struct {
	up        atomic.Bool
	delivered atomic.Int64
}

func (p *flakyProvider) register(app *daybook.App) {
	daybook.Handle(app, "notify", func(context.Context, string, notifyCustomer) (bus.Reply, error) {
		if !p.up.Load() {
			return bus.Reply{}, errors.New("the provider is down")
		}
		p.delivered.Add(1)
		return bus.Reply{}, nil
	}, bus.WithoutKey())
}

const (
	// breakerTargets is more than open a breaker.
	breakerTargets = 30
	breakerOpenSQL = "SELECT EXISTS (SELECT FROM daybook.command_lanes WHERE opened_at IS NOT NULL)"
)

func openBreaker(t *testing.T, app *daybooktest.App) {
	t.Helper()
	for n := range breakerTargets {
		_, err := app.Enqueue(t.Context(), fmt.Sprint("customer-", n), notifyCustomer{})
		livetest.Check(t, err)
	}
	livetest.Until(t, app.Pool, "the breaker opens", breakerOpenSQL)
}

func patientCommands() daybook.Config {
	return daybook.Config{Logger: slog.New(slog.DiscardHandler), Commands: commands.Config{RetryFor: time.Hour}}
}

func TestAdvancePassesAnOpenBreaker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var provider flakyProvider
	app := daybooktest.StartAt(t, time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), patientCommands(), provider.register)
	openBreaker(t, app)
	app.Settle(t)
	app.Advance(t, 5*time.Second)
	if !livetest.QueryValue[bool](t, app.Pool, breakerOpenSQL) {
		t.Fatal("failed probes have closed the breaker")
	}
	provider.up.Store(true)
	app.Advance(t, time.Minute)
	if got := provider.delivered.Load(); got != breakerTargets {
		t.Errorf("%d commands were delivered, want %d", got, breakerTargets)
	}
}

func TestWaitIdleWaitsBehindAnOpenBreaker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var provider flakyProvider
	app := daybooktest.Start(t, patientCommands(), provider.register)
	openBreaker(t, app)
	livetest.Until(t, app.Pool, "the checkpoint passes the commands", checkpointPassedSQL)
	apptest.WantPending(t, app.App, `commands "notify" wait for their open circuit breaker`)
	provider.up.Store(true)
	app.Settle(t)
	if got := provider.delivered.Load(); got != breakerTargets {
		t.Errorf("%d commands were delivered, want %d", got, breakerTargets)
	}
}
