package e2e_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection/viewhttp"
)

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
