package api

import (
	"context"
	"fmt"
	"net/http"
	"strconv"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/ledger/reports"
)

type searchResponse struct {
	Entries []foundEntry `json:"entries"`
	Total   int64        `json:"total"`
	Next    string       `json:"next,omitempty"`
}

type foundEntry struct {
	Key         string       `json:"key"`
	Date        journal.Date `json:"date"`
	Description string       `json:"description"`
}

func (a *API) loadMatches(ctx context.Context, r *http.Request) (searchResponse, error) {
	query, err := parameters(r, "q", "limit", "after")
	if err != nil {
		return searchResponse{}, err
	}
	limit, err := parseLimit(query.Get("limit"))
	if err != nil {
		return searchResponse{}, err
	}
	matches, err := reports.Search(ctx, a.db, query.Get("q"), query.Get("after"), limit)
	if err != nil {
		return searchResponse{}, err
	}
	response := searchResponse{Entries: make([]foundEntry, len(matches.Rows)), Total: matches.Total, Next: matches.Next}
	for i, row := range matches.Rows {
		response.Entries[i] = foundEntry{Key: row.Key, Date: row.State.Date, Description: row.State.Description}
	}
	return response, nil
}

func parseLimit(text string) (int, error) {
	if text == "" {
		return reports.DefaultMatches, nil
	}
	limit, err := strconv.Atoi(text)
	if err != nil || limit < 1 || limit > reports.MaxMatches {
		return 0, &eventstore.InvalidError{
			Field: "limit", Value: text, Reason: "is not a page size", Remedy: fmt.Sprintf("use 1 to %d", reports.MaxMatches),
		}
	}
	return limit, nil
}
