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

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/readtoken"
	"github.com/daybook-go/daybook/internal/command/buses"
)

// tokenRoute returns a function that sends a request with a token to load.
func tokenRoute(t *testing.T, load func(context.Context)) func() {
	api, err := New(Config{Bus: buses.New(buses.Config{}), Caller: Anonymous, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	Query(api, "GET /", Read[int]{SQLReads: NoSQL, Load: func(ctx context.Context, _ *http.Request) (int, error) {
		load(ctx)
		return 0, nil
	}})
	return func() {
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		r.Header.Set(TokenHeader, eventstore.MakeToken(uuid.New(), eventstore.Mark{Position: eventstore.PositionAt(1)}).String())
		r.Header.Set("Prefer", "wait=30")
		api.ServeHTTP(httptest.NewRecorder(), r)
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

func TestLateTokensAreLoggedHourlyWithTheirCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		api, err := New(Config{Bus: buses.New(buses.Config{}), Caller: Anonymous, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		req := &request{api: api, r: httptest.NewRequest(http.MethodPost, "/", nil)}
		for range 5 {
			req.reportLateToken()
		}
		time.Sleep(time.Hour) // of the bubble's clock
		if req.reportLateToken(); strings.Count(log.String(), "code=token-late") != 2 || !strings.Contains(log.String(), "requests so far: 6") {
			t.Errorf("got the log %s, want lines for the first and the sixth request", &log)
		}
	})
}
