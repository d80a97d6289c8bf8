package laws

import (
	"encoding/json"
	"net/http"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/commandhttp"
)

// newRouter returns the routes of the API as handlers behind its middleware.
func (a *tokenApp) newRouter() http.Handler {
	mux := http.NewServeMux()
	route := func(pattern string, serve func(http.ResponseWriter, *http.Request) error) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if err := serve(w, r); err != nil {
				a.api.WriteError(w, r, err)
			}
		})
	}
	route("POST /{form}/{id}", a.serveScript)
	route("GET /views/{name}", func(w http.ResponseWriter, r *http.Request) error {
		counts, err := a.list(r.Context(), r.PathValue("name"))
		if err != nil {
			return err
		}
		return commandhttp.WriteJSON(w, http.StatusOK, counts)
	})
	mux.Handle("GET /operations/", a.api)
	return a.api.Middleware(commandhttp.Routes{SQLReads: commandhttp.NoSQL})(mux)
}

func (a *tokenApp) serveScript(w http.ResponseWriter, r *http.Request) error {
	var script tokenScript
	if err := json.NewDecoder(r.Body).Decode(&script); err != nil {
		return err
	}
	ctx, id := r.Context(), r.PathValue("id")
	command := map[string]any{"decided": tokenDecided(script), "keyed": tokenKeyed(script), "unkeyed": tokenUnkeyed(script)}[r.PathValue("form")]
	switch {
	case r.Header.Get("Prefer") == "respond-async":
		operation, err := a.Enqueue(ctx, id, command)
		if err == nil {
			w.Header().Set("Location", "/operations/"+operation.String())
			w.WriteHeader(http.StatusAccepted)
		}
		return err
	case r.Header.Get("Transaction") != "":
		return pgx.BeginFunc(ctx, a.pool, func(tx pgx.Tx) error {
			_, err := a.WithTx(tx).Send(ctx, id, command)
			return err
		})
	}
	_, err := a.Send(ctx, id, command)
	return err
}
