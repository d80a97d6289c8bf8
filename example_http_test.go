package daybook_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
)

// post sends a JSON request to api, and prints the status of the response.
func post(api http.Handler, path, key, body string) {
	r := httptest.NewRequest(http.MethodPost, path, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Idempotency-Key", key)
	w := httptest.NewRecorder()
	api.ServeHTTP(w, r)
	fmt.Println(w.Code, http.StatusText(w.Code))
}

// Package commandhttp serves the commands of an App over HTTP. OrderType is an aggregate, and its command Place has a
// Validate method that requires a positive amount.
func ExampleApp_Bus() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{Strict: true})
	defer app.Close()
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Operations: app.Queue()})
	if err != nil {
		log.Fatal(err)
	}
	defer api.Close()
	commandhttp.Command(api, "POST /orders/{id}", commandhttp.Endpoint[Place]{
		To:     func(r *http.Request, _ Place) string { return r.PathValue("id") },
		Status: http.StatusCreated,
	})

	// A service would now call app.Run(ctx, daybook.Serve(&http.Server{Addr: ":8080", Handler: api})).
	post(api, "/orders/42", "request-1", `{"Cents": 500}`)
	post(api, "/orders/42", "request-1", `{"Cents": 500}`) // a retry gets the same response, and appends nothing
	post(api, "/orders/43", "request-2", `{"Cents": -1}`)  // invalid
	// Output:
	// 201 Created
	// 201 Created
	// 422 Unprocessable Entity
}
