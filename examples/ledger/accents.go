package main

import (
	"context"
	"slices"

	"golang.org/x/text/unicode/norm"

	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

// accentKeys recognizes the entries of a file that was saved again with its accents composed or decomposed. Stored keys
// hash the text as written, so each Unicode form has a key of its own.
type accentKeys map[norm.Form]*journal.Keyer

func newAccentKeys() accentKeys {
	return accentKeys{norm.NFC: journal.NewKeyer(), norm.NFD: journal.NewKeyer()}
}

// stored reports whether b has e under a key other than its own. Call it once per entry, in file order.
func (k accentKeys) stored(ctx context.Context, b *book.Book, own string, e journal.Entry) (bool, error) {
	found := false
	e.Postings = slices.Clone(e.Postings)
	for form, keys := range k {
		e.Description = form.String(e.Description)
		for i, p := range e.Postings {
			e.Postings[i].Account, e.Postings[i].Commodity = form.String(p.Account), form.String(p.Commodity)
		}
		if key := keys.Key(e); key != own {
			loaded, err := b.Entry(ctx, key)
			if err != nil {
				return false, err
			}
			found = found || loaded.Exists()
		}
	}
	return found, nil
}
