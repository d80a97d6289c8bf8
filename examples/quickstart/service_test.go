package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
)

// region routes

func routes(app *daybook.App) (*commandhttp.API, error) {
	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Caller: commandhttp.Anonymous})
	if err != nil {
		return nil, err
	}
	commandhttp.Command(api, "POST /accounts/{id}/deposits", commandhttp.Endpoint[Deposit]{
		To: func(r *http.Request, _ Deposit) string { return r.PathValue("id") },
	})
	return api, nil
}

// endregion

// region request

func TestDepositOverHTTP(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, register)
	api, err := routes(app.App)
	if err != nil {
		t.Fatal(err)
	}
	r := httptest.NewRequest("POST", "/accounts/ada/deposits", strings.NewReader(`{"Cents": 100}`))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Idempotency-Key", "deposit-1")
	w := httptest.NewRecorder()
	api.ServeHTTP(w, r)
	if w.Code != http.StatusNoContent {
		t.Errorf("status %d, want 204: %s", w.Code, w.Body)
	}
}

// endregion

// This snippet is compiled but not run. The root package tests the same calls.
func _(ctx context.Context, app *daybook.App) error {
	// region serve
	api, err := routes(app)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.Handle("GET /livez", app.Liveness())
	mux.Handle("GET /readyz", app.Readiness())
	mux.Handle("/", api)
	server := &http.Server{Addr: "127.0.0.1:8080", Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	server.RegisterOnShutdown(api.Close)

	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	return app.Run(ctx, daybook.Serve(server))
	// endregion
}
