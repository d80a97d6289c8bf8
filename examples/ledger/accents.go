package main

import (
	"slices"

	"golang.org/x/text/unicode/norm"

	"github.com/daybook-go/daybook/examples/ledger/journal"
)

// accentKeys recognizes the entries of a file that was saved again with its accents composed or decomposed. Stored keys
// hash the text as written, so each Unicode form has its own key.
type accentKeys map[norm.Form]*journal.Keyer

func newAccentKeys() accentKeys {
	return accentKeys{norm.NFC: journal.NewKeyer(), norm.NFD: journal.NewKeyer()}
}

// aliases returns the other keys under which e may be stored, leaving out its own key. Call it once per entry, in file
// order.
func (k accentKeys) aliases(own string, e journal.Entry) (others []string) {
	e.Postings = slices.Clone(e.Postings)
	for form, keys := range k {
		e.Description = form.String(e.Description)
		for i, p := range e.Postings {
			e.Postings[i].Account, e.Postings[i].Commodity = form.String(p.Account), form.String(p.Commodity)
		}
		if key := keys.Key(e); key != own {
			others = append(others, key)
		}
	}
	return others
}
