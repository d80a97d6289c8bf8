package shop

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/saga"
)

// CheckoutRoute is the pattern of [Checkout]. Serve it behind the middleware of its API.
const CheckoutRoute = "PUT /orders/{id}"

// maxOrderBytes limits the size of an order's body.
const maxOrderBytes = 1 << 20

// Outcome is the answer to an order.
type Outcome struct {
	Status  order.Status `json:"status"`
	Invoice string       `json:"invoice,omitempty"` // of a confirmed order
	Reason  string       `json:"reason,omitempty"`  // of a cancelled order
}

// Checkout places the order in a request's body, and answers with its outcome. If that takes longer than patience, as a
// review does, the answer is 202, and the client can repeat the request.
func Checkout(app *daybook.App, api *commandhttp.API, patience time.Duration) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		status, outcome, err := checkOut(r, app, patience)
		if err == nil {
			err = commandhttp.WriteJSON(w, status, outcome)
		}
		if err != nil {
			api.WriteError(w, r, err)
		}
	}
}

func checkOut(r *http.Request, app *daybook.App, patience time.Duration) (status int, _ Outcome, _ error) {
	body, err := io.ReadAll(http.MaxBytesReader(nil, r.Body, maxOrderBytes))
	if err != nil {
		return 0, Outcome{}, err
	}
	basket, err := commandhttp.DecodeJSON[order.Basket](body)
	if err != nil {
		return 0, Outcome{}, err
	}
	reply, err := app.Send(r.Context(), r.PathValue("id"), order.Submit{Basket: basket})
	if err != nil {
		return 0, Outcome{}, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), patience)
	defer cancel()
	switch end, err := daybook.AwaitSaga[checkout.Order](ctx, app, checkout.Name, r.PathValue("id"), reply.Token); {
	case err != nil && ctx.Err() == nil:
		return 0, Outcome{}, err
	case err != nil || end.Stuck:
		return http.StatusAccepted, Outcome{Status: order.StatusOpen}, nil
	case end.Status == saga.Compensated:
		return http.StatusOK, Outcome{Status: order.StatusCancelled, Reason: end.State.Explain()}, nil
	default:
		return http.StatusOK, Outcome{Status: order.StatusConfirmed, Invoice: end.State.Invoice}, nil
	}
}
