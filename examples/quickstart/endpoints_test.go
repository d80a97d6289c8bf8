package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
)

// region caller

func authenticate(r *http.Request) (commandhttp.Caller, error) {
	user, ok := userOf(r) // your check of a session or bearer token
	if !ok {
		return commandhttp.Caller{}, commandhttp.ErrUnauthenticated // 401
	}
	return commandhttp.Caller{Actor: user}, nil
}

// endregion

func userOf(r *http.Request) (string, bool) {
	return "ada", r.Header.Get("Authorization") == "Bearer test"
}

func newAPI(app *daybook.App, accounts *aggregate.Repository[Account, Event]) (*commandhttp.API, error) {
	// region api
	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Operations: app.Queue(), Caller: authenticate})
	if err != nil {
		return nil, err
	}
	commandhttp.Command(api, "POST /accounts/{id}/withdrawals", commandhttp.Endpoint[Withdraw]{
		To:      func(r *http.Request, _ Withdraw) string { return r.PathValue("id") },
		IfMatch: commandhttp.Optional,
	})
	// endregion

	// region fill
	commandhttp.Command(api, "POST /payees/{payee}/payments", commandhttp.Endpoint[Pay]{
		Fill: func(r *http.Request, c *Pay) error {
			c.From = commandhttp.CallerFrom(r.Context()).Actor
			c.To = r.PathValue("payee")
			return nil
		},
		Status: http.StatusCreated,
	})
	// endregion

	// region etag
	type Loaded = aggregate.Loaded[Account]
	commandhttp.Query(api, "GET /accounts/{id}", commandhttp.Read[Loaded]{
		SQLReads: commandhttp.NoSQL,
		Load: func(ctx context.Context, r *http.Request) (Loaded, error) {
			return accounts.Load(ctx, r.PathValue("id"))
		},
		Version: func(a Loaded) eventstore.Version { return a.Version },
		Render:  func(a Loaded) any { return a.State },
	})
	// endregion
	return api, nil
}

func TestGuideEndpoints(t *testing.T) {
	t.Parallel()
	b := startBank(t, daybook.Config{})
	api, err := newAPI(b.App.App, b.accounts)
	check(t, err)
	const withdrawals = "POST /accounts/ada/withdrawals"
	for _, c := range []struct {
		route, key, header, body string
		status                   int
		contains                 string
	}{
		{withdrawals, "a", "Authorization: none", `{"Cents":40}`, 401, ""},
		{withdrawals, "", "", `{"Cents":40}`, 400, ""},
		{withdrawals, "a", "", `{"Cents":40}`, 204, ""},
		{withdrawals, "a", "", `{"Cents":40}`, 204, ""},
		{withdrawals, "b", "", `{"Cents":400}`, 422, `"rule":"insufficient_funds"`},
		{withdrawals, "c", `If-Match: "v1"`, `{"Cents":1}`, 412, ""},
		{withdrawals, "d", `If-Match: "v2"`, `{"Cents":1}`, 204, ""},
		{"POST /payees/bob/payments", "e", "", `{"Cents":9}`, 201, ""},
		{"GET /accounts/ada", "", "", "", 200, `{"Balance":50}`},
		{"GET /accounts/eve", "", "", "", 404, ""},
	} {
		method, path, _ := strings.Cut(c.route, " ")
		r := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(c.body))
		r.Header.Set("Authorization", "Bearer test")
		r.Header.Set("Content-Type", "application/json")
		if c.key != "" {
			r.Header.Set(commandhttp.KeyHeader, c.key)
		}
		if name, value, ok := strings.Cut(c.header, ": "); ok {
			r.Header.Set(name, value)
		}
		w := httptest.NewRecorder()
		api.ServeHTTP(w, r)
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.contains) {
			t.Errorf("%+v: got %d %s", c, w.Code, w.Body)
		}
	}
	b.wantBalance(t, "bob", 9)
}

// The remaining snippets are compiled but not run. The packages that they use test the same calls.

func _(config *commandhttp.Config) {
	// region problems
	config.Problems = commandhttp.NewProblems("urn:bank:problem:", commandhttp.ProblemType{
		Name: "insufficient-funds", Status: http.StatusConflict, Title: "The balance is too low",
		For: ErrFunds, Code: "insufficient_funds",
	})
	// endregion
}
