package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func withKeys(t *testing.T) daybook.Config {
	keyset := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	return daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}}
}

func TestCatalogueFollowsReleases(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, cfg := pgtest.New(t), withKeys(t)
	catalogue := func(withView bool) string {
		app := daybook.New(pool, cfg)
		defer app.Close()
		apptest.RegisterShop(app)
		app.PublishRoute(eventstore.Route{Topic: "orders", Patterns: []string{"order.*"}}, apptest.NewRecorder())
		daybook.Aggregate(app, CustomerType)
		if withView {
			app.Project(apptest.StatusView("archive"))
		}
		livetest.Check(t, app.Migrate(t.Context()))
		types, err := browse.Reader{DB: pool}.EventTypes(t.Context())
		livetest.Check(t, err)
		return fmt.Sprint(types)
	}
	const want = "[{customer.registered [customer] [{1 [{Customer string false} {Email string true} {Plan string false}]}] []} " +
		"{order.paid [order] [{1 []}] [{view archive} {view order_status} {topic orders}]} " +
		"{order.placed [order] [{1 [{Cents int64 false}]}] [{view archive} {view order_status} {saga checkout} {topic orders}]} " +
		"{order.shipped [order] [{1 []}] [{view archive} {view order_status} {topic orders}]}]"
	if got := catalogue(true); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got := catalogue(false); got != strings.ReplaceAll(want, "{view archive} ", "") {
		t.Errorf("got %s, want no view archive", got)
	}
}

func TestFailedCommandIsSubjectToForget(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type welcome struct {
		Customer string `privacy:"subject"`
		Email    string `privacy:"personal"`
	}
	pool := pgtest.New(t)
	app, admin := daybook.New(pool, withKeys(t)), commandadmin.Admin{DB: pool}
	var lastEmail atomic.Value
	daybook.Handle(app, "mail.welcome", func(_ context.Context, _ string, c welcome) (bus.Reply, error) {
		lastEmail.Store(c.Email)
		return bus.Reply{}, bus.Permanent(errors.New("no mailbox " + c.Email))
	}, bus.WithoutKey())
	apptest.Start(t, app)
	id, err := app.Enqueue(t.Context(), "42", welcome{"customer-42", "ada@example.com"})
	livetest.Check(t, err)
	failure := func() (c commandadmin.Command) {
		livetest.Eventually(t, "the command fails", func() bool {
			c, err = admin.Get(t.Context(), id)
			return err == nil && c.State == commandadmin.Failed
		})
		return c
	}
	retry := func() {
		_, err := admin.Retry(t.Context(), id, "support", "")
		livetest.Check(t, err)
	}
	failure()
	retry()
	if c := failure(); !strings.Contains(c.Error, "ada@example.com") {
		t.Fatalf("got the error %q, want the retry to read the address", c.Error)
	}
	_, err = app.Forget(t.Context(), "customer-42", "support", "erasure request")
	livetest.Check(t, err)
	if c := failure(); strings.Contains(c.Error, "ada@") || livetest.QueryValue[bool](t, pool, `SELECT position('ada@' IN data) > 0 FROM daybook.failed_commands`) {
		t.Errorf("the address remains in the payload, or in the error %q", c.Error)
	}
	retry()
	if failure(); lastEmail.Load() != privacy.ErasedFor("customer-42") {
		t.Errorf("the handler got %q, want an erased value", lastEmail.Load())
	}
}

func TestSagaCommandIsListedButNotChanged(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		orders := daybook.Aggregate(app, apptest.OrderType)
		daybook.Command(app, "order.place", orders, apptest.Place.Decide)
		daybook.Command(app, "order.ship", orders, apptest.Ship.Decide)
		daybook.Handle(app, "order.pay", func(context.Context, string, apptest.Pay) (bus.Reply, error) {
			return bus.Reply{}, bus.RetryAfter(time.Minute, errors.New("the bank is closed"))
		}, bus.CallsOut())
		app.Sagas(apptest.Checkout)
	}))
	apptest.PlaceOrder(t, app, "7")
	admin := commandadmin.Admin{DB: pool}
	var c commandadmin.Command
	livetest.Eventually(t, "the command waits", func() bool {
		page, err := admin.List(t.Context(), commandadmin.Query{State: commandadmin.Running})
		if livetest.Check(t, err); len(page.Commands) > 0 {
			c = page.Commands[0]
		}
		return !c.RetryAt.IsZero()
	})
	_, err := admin.Cancel(t.Context(), c.ID, "ada", "")
	apptest.WantError(t, err, "refused", "daybook saga cancel checkout "+c.SagaKey+" --reason")
	_, err = admin.Retry(t.Context(), c.ID, "ada", "")
	apptest.WantError(t, err, "refused", "daybook saga retry checkout ")
}
