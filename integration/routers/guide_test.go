package routers

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/go-chi/chi/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
)

// guideService adds the further routes of the guide to the chi service.
func guideService(app *daybook.App, api *commandhttp.API) http.Handler {
	router := chi.NewRouter()
	router.Mount("/", chiService(app, api))
	private := router.With(api.Middleware(commandhttp.Routes{SQLReads: commandhttp.NoSQL}))

	private.Post("/payments", handle(api, func(_ http.ResponseWriter, r *http.Request) error {
		ctx, unpaid := r.Context(), r.URL.Query()["order"]
		// region several
		for _, id := range unpaid {
			if _, err := app.Send(ctx, id, Pay{}, bus.WithKey(commandhttp.KeyFor(ctx, id))); err != nil {
				return err
			}
		}
		// endregion
		return nil
	}))

	// region public
	public := router.With(api.Middleware(commandhttp.Routes{Public: true, Key: commandhttp.KeyOptional, SQLReads: commandhttp.NoSQL}))
	// endregion
	public.Post("/samples", handle(api, func(w http.ResponseWriter, r *http.Request) error {
		reply, err := app.Send(r.Context(), "", Place{Cents: 1})
		if err != nil {
			return err
		}
		return commandhttp.WriteJSON(w, http.StatusCreated, reply.Result)
	}))

	private.Post("/batches", handle(api, func(w http.ResponseWriter, r *http.Request) error {
		for cents := range int32(2) {
			reply, err := app.Send(r.Context(), "", Place{Cents: cents + 1})
			if err != nil {
				return err
			}
			if err := json.NewEncoder(w).Encode(reply.Result); err != nil {
				return err
			}
			if err := http.NewResponseController(w).Flush(); err != nil {
				return err
			}
		}
		return nil
	}))
	return router
}

func TestGuide(t *testing.T) {
	t.Parallel()
	site := startSite(t, daybook.Config{}, guideService)
	c, ada := restClient{url: serve(t, site.handler)}, headers{user: "ada", prefer: patient}

	t.Run("a retry with other commands completes the request", func(t *testing.T) {
		a := written(t, c.place(t, ada.withKey("a"), 100), false)
		b := written(t, c.place(t, ada.withKey("b"), 200), false)
		pay := func(ids ...string) answer {
			return c.call(t, ada.withKey("pay"), http.MethodPost, "/payments?order="+strings.Join(ids, "&order="), "")
		}
		written(t, pay(a.id), false)
		written(t, pay(b.id, a.id), false)
		paid := written(t, pay(a.id, b.id), true)
		wantOrder(t, c.get(t, ada.withToken(paid.token()), a.id), Order{Cents: 100, Paid: true})
		wantOrder(t, c.get(t, ada.withToken(paid.token()), b.id), Order{Cents: 200, Paid: true})
	})
	t.Run("a public route executes each request without a key", func(t *testing.T) {
		first := written(t, c.call(t, headers{}, http.MethodPost, "/samples", ""), false)
		if second := written(t, c.call(t, headers{}, http.MethodPost, "/samples", ""), false); first.id == second.id {
			t.Errorf("both requests got the ID %q", first.id)
		}
	})
	t.Run("a streamed response repeats no command", func(t *testing.T) {
		before := site.events(t)
		response, first, err := c.exchange(t.Context(), ada.withKey("batch"), http.MethodPost, "/batches", "")
		check(t, err)
		_, second, err := c.exchange(t.Context(), ada.withKey("batch"), http.MethodPost, "/batches", "")
		check(t, err)
		if stored := site.events(t) - before; stored != 2 || string(first) != string(second) || response.Header.Get(commandhttp.TokenHeader) == "" {
			t.Errorf("got %d events, the bodies %q and %q, and the headers %v", stored, first, second, response.Header)
		}
	})
	t.Run("a bad body is the client's mistake", func(t *testing.T) {
		place := func(body string) answer { return c.call(t, ada.withKey("bad"), http.MethodPost, "/orders", body) }
		wantProblem(t, place(`{"cents":`), 400, "syntax")
		wantProblem(t, place(`{"euros": 5}`), 400, "syntax")
		wantProblem(t, place(strings.Repeat(" ", 1<<20+1)), 413, "too-large")
	})
}
