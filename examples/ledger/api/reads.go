package api

import (
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/commands"
	"github.com/daybook-go/daybook/examples/ledger/entry"
	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/ledger/reports"
)

// registerQueries registers the GET routes. Entries and accounts are read from the log, so they need no token and their
// version can be used in If-Match. The rest comes from read models, whose reads wait for the request's token.
func (a *API) registerQueries() {
	commandhttp.Query(a.API, "GET /entries/{key}", commandhttp.Read[resource[entry.Entry]]{
		Load: a.loadEntry, Version: resource[entry.Entry].version, SQLReads: commandhttp.NoSQL,
		Render: func(res resource[entry.Entry]) any { return renderEntry(res) },
	})
	commandhttp.Query(a.API, "GET /accounts/{name}", commandhttp.Read[resource[account.Account]]{
		Load: a.loadAccount, Version: resource[account.Account].version, SQLReads: commandhttp.NoSQL,
		Render: func(res resource[account.Account]) any { return renderAccount(res) },
	})
	stale := func(b balancesResponse, lag commandhttp.Lag) any {
		b.Stale = &lag
		return b
	}
	commandhttp.Query(a.API, "GET /balances", commandhttp.Read[balancesResponse]{Load: a.loadBalances, Stale: stale, SQLReads: commandhttp.NoSQL})
	commandhttp.Query(a.API, "GET /balances/{account}", commandhttp.Read[balancesResponse]{
		Load: a.loadAccountBalances, Stale: stale, SQLReads: a.waiter.For(reports.Balances),
	})
	commandhttp.Query(a.API, "GET /accounts/{name}/statement", commandhttp.Read[statementResponse]{Load: a.loadStatement, SQLReads: commandhttp.NoSQL})
	commandhttp.Query(a.API, "GET /search", commandhttp.Read[searchResponse]{Load: a.loadMatches, SQLReads: commandhttp.NoSQL})
}

// resource is a loaded aggregate with its ID.
type resource[S any] struct {
	aggregate.Loaded[S]
	name string
}

func (res resource[S]) version() eventstore.Version { return res.Version }

// postingResponse is the JSON of a stored posting. Only imported postings have a kind or a date.
type postingResponse struct {
	commands.Posting
	Kind journal.Kind `json:"kind,omitempty"`
	Date journal.Date `json:"date,omitzero"`
}

// entryResponse is the JSON of an entry.
type entryResponse struct {
	Key         string            `json:"key"`
	Date        string            `json:"date"`
	Description string            `json:"description"`
	Postings    []postingResponse `json:"postings"`
	Reverses    string            `json:"reverses,omitempty"`
	ReversedBy  string            `json:"reversedBy,omitempty"`
}

func (a *API) loadEntry(ctx context.Context, r *http.Request) (res resource[entry.Entry], err error) {
	if res.name = r.PathValue("key"); commands.IsEntryKey(res.name) {
		res.Loaded, err = a.book.Entry(ctx, res.name)
	}
	if err == nil && !res.Exists() {
		err = noEntryProblem(res.name)
	}
	return res, err
}

func renderEntry(res resource[entry.Entry]) entryResponse {
	e := res.State
	response := entryResponse{Key: res.name, Date: e.Date.String(), Description: e.Description, Reverses: e.Reverses, ReversedBy: e.ReversedBy}
	for _, p := range e.Postings {
		posting := commands.Posting{Account: p.Account, Amount: p.Amount.String(), Commodity: p.Commodity}
		response.Postings = append(response.Postings, postingResponse{Posting: posting, Kind: p.Kind, Date: p.Date})
	}
	return response
}

// accountResponse is the JSON of an account.
type accountResponse struct {
	commands.Terms
	Balances []balance `json:"balances"`
}

func (a *API) loadAccount(ctx context.Context, r *http.Request) (res resource[account.Account], err error) {
	res.name = r.PathValue("name")
	res.Loaded, err = a.book.Account(ctx, res.name)
	if err == nil && !res.Exists() {
		err = &commandhttp.Problem{Kind: "no-account", Field: "name", Value: commandhttp.Shorten(res.name)}
	}
	return res, err
}

func renderAccount(res resource[account.Account]) accountResponse {
	response := accountResponse{Terms: commands.Terms{Name: res.name, NeverBelowZero: res.State.NeverBelowZero}, Balances: []balance{}}
	for _, commodity := range slices.Sorted(maps.Keys(res.State.Holdings)) {
		if sum := res.State.Holdings[commodity].Balance; !sum.IsZero() {
			response.Balances = append(response.Balances, balance{Account: res.name, Amount: sum.String(), Commodity: commodity})
		}
	}
	return response
}

// balance is the JSON of a [reports.Line].
type balance struct {
	Account   string `json:"account"`
	Amount    string `json:"amount"`
	Commodity string `json:"commodity"`
}

type balancesResponse struct {
	Account  string    `json:"account,omitempty"`
	Balances []balance `json:"balances"`
	// Stale is set if the balances are older than the request's token.
	Stale *commandhttp.Lag `json:"stale,omitempty"`
}

func (a *API) loadBalances(ctx context.Context, _ *http.Request) (balancesResponse, error) {
	lines, err := reports.Now(ctx, a.db)
	return renderBalances("", lines), err
}

func (a *API) loadAccountBalances(ctx context.Context, r *http.Request) (balancesResponse, error) {
	name := r.PathValue("account")
	lines, err := reports.Of(ctx, a.db, name)
	return renderBalances(name, lines), err
}

func renderBalances(account string, lines []reports.Line) balancesResponse {
	response := balancesResponse{Account: account, Balances: make([]balance, len(lines))}
	for i, line := range lines {
		response.Balances[i] = balance{Account: line.Account, Amount: line.Balance.String(), Commodity: line.Commodity}
	}
	return response
}
