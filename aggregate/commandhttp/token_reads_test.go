package commandhttp

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/readtoken"
)

// tokenRoute returns a function that sends a request with a token to load, and returns the API's log so far.
func tokenRoute(t *testing.T, load func(context.Context)) func() string {
	var log strings.Builder
	api, err := New(Config{Bus: bus.New(bus.Config{}), Logger: slog.New(slog.NewTextHandler(&log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	Query(api, "GET /", Read[int]{Load: func(ctx context.Context, _ *http.Request) (int, error) {
		load(ctx)
		return 0, nil
	}})
	return func() string {
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		r.Header.Set(TokenHeader, eventstore.MakeToken(uuid.New(), eventstore.Mark{Position: eventstore.PositionAt(1)}).String())
		r.Header.Set("Prefer", "wait=30")
		api.ServeHTTP(httptest.NewRecorder(), r)
		return log.String()
	}
}

func TestReadsShareATimeoutThatTimeExcludes(t *testing.T) {
	slow := func(ctx context.Context, _ eventstore.Token) error {
		select {
		case <-ctx.Done():
		case <-time.After(20 * time.Second):
		}
		return ctx.Err()
	}
	for want, models := range map[time.Duration][]string{10 * time.Second: nil, 30 * time.Second: {"a"}, 40 * time.Second: {"a", "b"}} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			tokenRoute(t, func(ctx context.Context) {
				ctx, cancel := context.WithCancel(ctx)
				defer cancel()
				for i, model := range models {
					if reached, err := readtoken.From(ctx).Await(ctx, readtoken.Read{Model: model, Wait: slow}); reached != (i == 0) {
						t.Errorf("read %d: got %v, %v; want only the first to succeed", i, reached, err)
					}
				}
				<-ctx.Done()
				if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
					t.Errorf("the context ends with %v, want a timeout", ctx.Err())
				}
			})()
			if got := time.Since(began); got != want {
				t.Errorf("with %d reads, Load ends after %v, want %v", len(models), got, want)
			}
		})
	}
}

func TestIgnoredTokensAreLoggedHourlyWithTheirCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		send := tokenRoute(t, func(context.Context) {})
		for range 5 {
			send()
		}
		time.Sleep(time.Hour) // of the bubble's clock
		if log := send(); strings.Count(log, "token-ignored") != 2 || !strings.Contains(log, "requests so far: 6") {
			t.Errorf("got the log %s, want lines for the first and the sixth request", log)
		}
	})
}
