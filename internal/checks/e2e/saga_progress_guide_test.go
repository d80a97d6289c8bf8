package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
)

// region handler
func whereIsMyOrder(app *daybook.App) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 30*time.Second)
		defer cancel()
		token, _ := eventstore.ParseToken(r.FormValue("token")) // of the command that placed the order, or zero
		order, err := daybook.ReadSaga[trackedOrder](ctx, app, "tracked", r.PathValue("id"), token)
		switch {
		case errors.Is(err, daybook.ErrNoInstance):
			http.NotFound(w, r)
			return
		case err != nil:
			http.Error(w, "Please try again.", http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprintf(w, "Order %s is %s.\n", order.State.ID, order.Status)
		for _, step := range order.Steps {
			fmt.Fprintf(w, "%s: %s\n", step.Name, step.Status)
			for _, item := range step.Items {
				fmt.Fprintf(w, "  %s: %s %s\n", item.Name, item.Status, item.Code)
			}
		}
	}
}

// endregion
