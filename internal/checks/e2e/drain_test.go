package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// newLocalServer returns a server, and a channel that receives its URL once it listens.
func newLocalServer(handler http.Handler) (*http.Server, <-chan string) {
	url := make(chan string, 1)
	return &http.Server{Addr: "127.0.0.1:0", Handler: handler, BaseContext: func(l net.Listener) context.Context {
		url <- "http://" + l.Addr().String()
		return context.Background()
	}}, url
}

func TestServeRespondsDuringDrainPeriod(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := newConfiguredApp(t, pool, daybook.Config{DrainPeriod: time.Hour}, apptest.RegisterShop)
	livetest.Check(t, app.Migrate(t.Context()))
	mux := http.NewServeMux()
	mux.Handle("POST /ready", app.Readiness())
	mux.HandleFunc("POST /order", func(w http.ResponseWriter, r *http.Request) {
		_, err := app.Send(r.Context(), "1", apptest.Place{Cents: 500})
		fmt.Fprint(w, errors.Join(err, apptest.WaitIdle(t, app)))
	})
	server, listening := newLocalServer(mux)
	client := &http.Client{Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	ctx, terminate := context.WithCancel(t.Context())
	livetest.Check(t, app.Run(ctx, daybook.Serve(server), func(ctx context.Context) error {
		defer server.Close() // ends the one-hour drain period
		url := <-listening
		terminate()
		<-ctx.Done()
		for path, status := range map[string]int{"/ready": 503, "/order": 200} {
			response, err := client.Post(url+path, "", nil)
			if err != nil {
				return err
			}
			body, err := io.ReadAll(response.Body)
			if response.Body.Close(); err != nil || response.StatusCode != status || !response.Close || status == 200 && string(body) != "<nil>" {
				t.Errorf("%s: status %d, closes %v: %s, %v", path, response.StatusCode, response.Close, body, err)
			}
		}
		return nil
	}))
	apptest.WantStatus(t, pool, apptest.OrderStatus, "1", "shipped")
}

func TestFailureAndCloseSkipTheDrainPeriod(t *testing.T) {
	t.Parallel()
	pool, failure := pgtest.New(t), errors.New("the import failed")
	for _, want := range []error{failure, nil} {
		app := newConfiguredApp(t, pool, daybook.Config{DrainPeriod: time.Hour}, func(*daybook.App) {})
		server, listening := newLocalServer(nil)
		err := app.Run(t.Context(), daybook.Serve(server), func(context.Context) error {
			if <-listening; want == nil {
				go app.Close()
			}
			return want
		})
		if !errors.Is(err, want) {
			t.Errorf("Run returned %v, want %v", err, want)
		}
	}
}

func TestDefaultDrainPeriodDependsOnTheSignal(t *testing.T) {
	testscale.Long(t)
	pool := pgtest.New(t)
	for stop, minimum := range map[os.Signal]time.Duration{syscall.SIGTERM: 5 * time.Second, os.Interrupt: time.Second} {
		ctx, release := signal.NotifyContext(t.Context(), stop)
		server, listening := newLocalServer(nil)
		var sent time.Time
		livetest.Check(t, apptest.New(t, pool, func(*daybook.App) {}).Run(ctx, daybook.Serve(server), func(context.Context) error {
			<-listening
			self, err := os.FindProcess(os.Getpid())
			if sent = time.Now(); err != nil {
				return err
			}
			return self.Signal(stop)
		}))
		if release(); time.Since(sent) < minimum {
			t.Errorf("%v: stopped after %v, want at least %v", stop, time.Since(sent), minimum)
		}
	}
}
