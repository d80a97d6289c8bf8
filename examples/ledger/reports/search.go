package reports

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/projection"
)

// The default and the largest number of entries on a page of a search.
const (
	DefaultMatches = 20
	MaxMatches     = 1000
)

// Matches is a page of the entries that a search has found.
type Matches struct {
	projection.Page[string, Summary]
	// Total counts the matches on all pages.
	Total int64
}

// Search returns up to limit entries whose description has a word that starts with each word of text, the latest date
// first. after is the Next of the previous page, or empty.
func Search(ctx context.Context, db projection.Querier, text, after string, limit int, opts ...projection.ReadOption) (Matches, error) {
	q := projection.Query{Search: text, OrderBy: []string{"-date"}, After: after, Limit: limit}
	page, err := Entries.Find(ctx, db, q, opts...)
	if err != nil {
		return Matches{}, fmt.Errorf("reports: search: %w", err)
	}
	total, err := Entries.Count(ctx, db, q)
	if err != nil {
		return Matches{}, fmt.Errorf("reports: search: %w", err)
	}
	return Matches{Page: page, Total: total}, nil
}
