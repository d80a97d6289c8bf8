package daybook_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/viewhttp"
)

func TestWatcherGetsTheErasedRow(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	keyset, pool := filepath.Join(t.TempDir(), "keyset.json"), pgtest.New(t)
	livetest.Check(t, privacy.AddLocalKey(keyset))
	view := projection.View[string, Customer]{
		Name: "customers", Version: 1, Events: CustomerType.Catalog(),
		Folds: []projection.Fold[string, Customer]{
			projection.On(projection.ByStream, func(c Customer, e projection.Event[Registered]) Customer { return c.Evolve(e.Payload) }),
		},
	}
	app := daybook.New(pool, daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}})
	customers := daybook.Aggregate(app, CustomerType)
	app.Project(view)
	livetest.Check(t, app.Migrate(t.Context()))
	livetest.Check(t, app.Run(t.Context(), func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, livetest.Timeout)
		defer cancel()
		result, err := customers.Handle(ctx, "42", func(Customer) ([]Registered, error) {
			return []Registered{{Customer: "customer-42", Email: "ada@example.com", Plan: "pro"}}, nil
		})
		if err != nil {
			return err
		}
		want := Customer{"ada@example.com", "pro"}
		for row, err := range view.Watch(ctx, pool, "42", projection.AtLeast(result.Token)) {
			if row != want || err != nil {
				return fmt.Errorf("got %+v, %w; want %+v", row, err, want)
			}
			if want.Email = "[erased]"; row == want {
				break
			}
			if _, err := app.Forget(ctx, "customer-42", "support", "erasure request"); err != nil {
				return err
			}
		}
		return nil
	}))
}

// Serve would cut off a stream that is still open after ten seconds, and the client would get an error.
func TestServeEndsLiveStreams(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	app := newConfiguredApp(t, pool, daybook.Config{DrainPeriod: time.Millisecond}, apptest.RegisterShop)
	livetest.Check(t, app.Migrate(t.Context()))
	server, listening := newLocalServer(viewhttp.NewHandler(apptest.OrderStatus, pool, func(*http.Request) (string, error) { return "1", nil }))
	client := &http.Client{Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	ctx, terminate := context.WithCancel(t.Context())
	defer terminate()
	livetest.Check(t, app.Run(ctx, daybook.Serve(server), func(context.Context) error {
		response, err := client.Get(<-listening)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		terminate()
		body, err := io.ReadAll(response.Body)
		if !strings.Contains(string(body), "data: null\n") {
			t.Errorf("got %q, want a missing row", body)
		}
		return err
	}))
}
