package console_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// The console is mounted on the application's own server, and asks for a password.
func Example() {
	livetest.Example(func(_ context.Context, pool *pgxpool.Pool) error {
		app, mux, password := daybook.New(pool, daybook.Config{}), http.NewServeMux(), "from a secret store"
		defer app.Close()

		admin := console.User{Name: "admin", Role: console.Operator, Payloads: true}
		ui, err := console.New(app, console.Config{Authorize: console.BasicAuth(admin, password)})
		if err != nil {
			return err
		}
		defer ui.Close()
		mux.Handle("/ops/", ui)

		for _, attempt := range []string{"wrong", password} {
			w, r := httptest.NewRecorder(), httptest.NewRequest("GET", "/ops/", nil)
			r.SetBasicAuth("admin", attempt)
			mux.ServeHTTP(w, r)
			fmt.Println(w.Code)
		}
		return nil
	})
	// Output:
	// 401
	// 200
}
