package routers

import (
	"io"
	"net/http"

	"github.com/go-chi/chi/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
)

func chiService(app *daybook.App, api *commandhttp.API) http.Handler {
	// region routes
	router := chi.NewRouter()
	router.Use(api.Middleware(commandhttp.Routes{SQLReads: commandhttp.NoSQL}))

	router.Post("/orders", handle(api, func(w http.ResponseWriter, r *http.Request) error {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 1<<20))
		if err != nil {
			return err
		}
		place, err := commandhttp.DecodeJSON[Place](body)
		if err != nil {
			return err
		}
		reply, err := app.Send(r.Context(), "", place)
		if err != nil {
			return err
		}
		return commandhttp.WriteJSON(w, http.StatusCreated, reply.Result)
	}))
	router.Get("/orders/{id}", handle(api, func(w http.ResponseWriter, r *http.Request) error {
		order, err := Orders.Get(r.Context(), app.Pool(), chi.URLParam(r, "id"))
		if err != nil {
			return err
		}
		return commandhttp.WriteJSON(w, http.StatusOK, order)
	}))
	// endregion
	router.Post("/orders/{id}/payment", handle(api, func(_ http.ResponseWriter, r *http.Request) error {
		_, err := app.Send(r.Context(), chi.URLParam(r, "id"), Pay{})
		return err
	}))
	return router
}

// region handle

func handle(api *commandhttp.API, serve func(http.ResponseWriter, *http.Request) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := serve(w, r); err != nil {
			api.WriteError(w, r, err)
		}
	}
}

// endregion
