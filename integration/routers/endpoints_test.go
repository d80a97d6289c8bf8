package routers

import (
	"context"
	"net/http"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
)

func endpointService(app *daybook.App, api *commandhttp.API) http.Handler {
	// region create
	commandhttp.Command(api, "POST /orders", commandhttp.Endpoint[Place]{Status: http.StatusCreated})
	// endregion
	commandhttp.Command(api, "POST /orders/{id}/payment", commandhttp.Endpoint[Pay]{
		To: func(r *http.Request, _ Pay) string { return r.PathValue("id") }, NoBody: true,
	})
	commandhttp.Query(api, "GET /orders/{id}", commandhttp.Read[Order]{
		SQLReads: commandhttp.NoSQL,
		Load: func(ctx context.Context, r *http.Request) (Order, error) {
			return Orders.Get(ctx, app.Pool(), r.PathValue("id"))
		},
	})
	return api
}
