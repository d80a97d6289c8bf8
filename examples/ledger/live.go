package main

import (
	_ "embed"
	"net/http"

	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/projection/viewhttp"
)

//go:embed live.html
var livePage []byte

// withLivePage adds a page that shows one balance while it changes. Its stream bypasses the API's admission gate,
// because it holds no database connection.
func withLivePage(l *ledger, api http.Handler) http.Handler {
	balances := viewhttp.NewHandler(reports.Balances, l.pool, func(r *http.Request) (reports.Place, error) {
		return reports.Place{Account: r.FormValue("account"), Commodity: r.FormValue("commodity")}, nil
	})
	balances.Render = func(s reports.Sum) any { return map[string]string{"amount": s.Amount.String()} }
	balances.Logger = l.logger
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/live/events":
			balances.ServeHTTP(w, r)
		case r.URL.Path == "/live" && (r.Method == http.MethodGet || r.Method == http.MethodHead):
			w.Header().Set("Content-Type", "text/html; charset=utf-8")
			_, _ = w.Write(livePage) // an error means that the client disconnected
		default:
			api.ServeHTTP(w, r)
		}
	})
}
