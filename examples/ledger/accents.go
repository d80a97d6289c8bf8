package main

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/text/unicode/norm"

	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/ledger/reports"
)

// The reader composes all accents. Earlier releases stored text as it was written, so a ledger may also have keys and
// names with decomposed accents.

// decomposedKeys computes the keys that a file's entries had if they were imported with decomposed accents.
type decomposedKeys struct{ keys *journal.Keyer }

// aliases returns the other keys under which e may be stored, leaving out its own key. Call it once per entry, in file
// order.
func (k decomposedKeys) aliases(own string, e journal.Entry) []string {
	e = respell(e, norm.NFD.String)
	e.Description = norm.NFD.String(e.Description)
	if key := k.keys.Key(e); key != own {
		return []string{key}
	}
	return nil
}

// respell returns e with each account and commodity replaced by the result of spell.
func respell(e journal.Entry, spell func(name string) string) journal.Entry {
	e.Postings = slices.Clone(e.Postings)
	for i, p := range e.Postings {
		e.Postings[i].Account = spell(p.Account)
		e.Postings[i].Commodity = spell(p.Commodity)
	}
	return e
}

func hasAccent(name string) bool { return !norm.NFD.IsNormalString(name) }

// spellings maps the composed form of each account and commodity with an accent to the form that the ledger has.
type spellings map[string]string

func (l *ledger) readSpellings(ctx context.Context) (spellings, error) {
	if err := l.waitForHead(ctx); err != nil {
		return nil, fmt.Errorf("read the names in the ledger: %w", err)
	}
	known := spellings{}
	for row, err := range reports.Balances.All(ctx, l.pool) {
		if err != nil {
			return nil, fmt.Errorf("read the names in the ledger: %w", err)
		}
		for _, name := range []string{row.Key.Account, row.Key.Commodity} {
			composed := norm.NFC.String(name)
			if hasAccent(composed) && known[composed] != composed { // of two forms, the composed one continues
				known[composed] = name
			}
		}
	}
	return known, nil
}

// inLedgerSpelling returns e with the names that the ledger already has, so that no balance is split in two.
func (i *importer) inLedgerSpelling(ctx context.Context, e journal.Entry) (_ journal.Entry, err error) {
	if !slices.ContainsFunc(e.Postings, func(p journal.Posting) bool { return hasAccent(p.Account) || hasAccent(p.Commodity) }) {
		return e, nil
	}
	if i.spellings == nil {
		i.spellings, err = i.ledger.readSpellings(ctx)
	}
	return respell(e, func(name string) string {
		if stored, ok := i.spellings[name]; ok {
			return stored
		}
		return name
	}), err
}
