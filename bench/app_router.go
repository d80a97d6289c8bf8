package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"

	"github.com/go-chi/chi/v5"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/commandhttp"
)

// appRouterFigure compares handlers on chi, under the middleware, with the endpoints of commandhttp. Both use one App.
func appRouterFigure(ctx context.Context, c *appContest) ([]figure, error) {
	const callers, commandsPerStream = 32, 20
	api, err := commandhttp.New(commandhttp.Config{Bus: c.app.app.Bus(), Caller: func(r *http.Request) (commandhttp.Caller, error) {
		return commandhttp.Caller{Actor: r.Header.Get("Authorization")}, nil
	}})
	if err != nil {
		return nil, err
	}
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: callers}}
	defer client.CloseIdleConnections()
	sideOf := func(name string, server *httptest.Server) side {
		return side{name, func() (float64, error) {
			run := uuid.NewString()
			return callsPerSecond(ctx, callers, slot, func(ctx context.Context, caller, n int) error {
				c.own.written.Add(1)
				url := fmt.Sprintf("%s/notebooks/%s.%d.%d", server.URL, run, caller, n/commandsPerStream)
				return postThenGet(ctx, client, url, n%commandsPerStream+1)
			})
		}}
	}
	router, endpoints := httptest.NewServer(c.app.chiRoutes(api)), httptest.NewServer(c.app.endpoints(api))
	defer router.Close()
	defer endpoints.Close()
	sides := []side{sideOf("chi", router), sideOf("commandhttp", endpoints)}
	for _, s := range sides {
		if _, err := s.measure(); err != nil {
			return nil, err
		}
	}
	const name = "rate of a command and its token read through the middleware and chi"
	rates, err := compare(name+" (per second)", sides...)
	if err != nil {
		return nil, err
	}
	return []figure{newFigure("app", name, "", "commandhttp", 0.9, true, divide(rates[0], rates[1]))}, nil
}

func (p *appPeer) endpoints(api *commandhttp.API) http.Handler {
	commandhttp.Command(api, "POST /notebooks/{id}", commandhttp.Endpoint[addNote]{
		To: func(r *http.Request, _ addNote) string { return r.PathValue("id") },
	})
	commandhttp.Query(api, "GET /notebooks/{id}", commandhttp.Read[int64]{
		SQLReads: commandhttp.NoSQL,
		Load: func(ctx context.Context, r *http.Request) (int64, error) {
			return noteCounts.Get(ctx, p.pool, r.PathValue("id"))
		},
	})
	return api
}

// chiRoutes has the routes of endpoints, written as in the guide.
func (p *appPeer) chiRoutes(api *commandhttp.API) http.Handler {
	handle := func(serve func(http.ResponseWriter, *http.Request) error) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if err := serve(w, r); err != nil {
				api.WriteError(w, r, err)
			}
		}
	}
	router := chi.NewRouter()
	router.Use(api.Middleware(commandhttp.Routes{SQLReads: commandhttp.NoSQL}))
	router.Post("/notebooks/{id}", handle(func(w http.ResponseWriter, r *http.Request) error {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 1<<20))
		if err != nil {
			return err
		}
		command, err := commandhttp.DecodeJSON[addNote](body)
		if err != nil {
			return err
		}
		if _, err := p.app.Send(r.Context(), chi.URLParam(r, "id"), command); err != nil {
			return err
		}
		w.WriteHeader(http.StatusNoContent)
		return nil
	}))
	router.Get("/notebooks/{id}", handle(func(w http.ResponseWriter, r *http.Request) error {
		count, err := noteCounts.Get(r.Context(), p.pool, chi.URLParam(r, "id"))
		if err != nil {
			return err
		}
		return commandhttp.WriteJSON(w, http.StatusOK, count)
	}))
	return router
}

// postThenGet adds a note with a new key, and requires that a read with its token counts want notes.
func postThenGet(ctx context.Context, client *http.Client, url string, want int) error {
	call := func(method, body string, header http.Header) (token, text string, _ error) {
		request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
		if err != nil {
			return "", "", err
		}
		request.Header = header
		header.Set("Authorization", "ada")
		response, err := client.Do(request)
		if err != nil {
			return "", "", err
		}
		defer response.Body.Close()
		data, err := io.ReadAll(response.Body)
		if err == nil && response.StatusCode >= http.StatusMultipleChoices {
			err = fmt.Errorf("%s %s: %s: %s", method, url, response.Status, data)
		}
		return response.Header.Get(commandhttp.TokenHeader), strings.TrimSpace(string(data)), err
	}
	token, _, err := call(http.MethodPost, `{"Text": "YSBzaG9ydCBub3Rl"}`,
		http.Header{"Content-Type": {"application/json"}, commandhttp.KeyHeader: {uuid.NewString()}})
	if err != nil {
		return err
	}
	_, count, err := call(http.MethodGet, "", http.Header{commandhttp.TokenHeader: {token}, "Prefer": {"wait=30"}})
	if err == nil && count != strconv.Itoa(want) {
		err = fmt.Errorf("%s counts %s notes, want %d", url, count, want)
	}
	return err
}
