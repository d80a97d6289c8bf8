package book

import (
	"context"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

// Keyed is an entry with its key.
type Keyed struct {
	Key   string
	Entry journal.Entry
}

// PostAll posts new entries in one append: all or none. Each entry is checked against the balances that the earlier ones
// leave. The error of a rule is a [*RejectedError]. Without [Comparing], a duplicate is an error that matches
// [aggregate.ErrExists].
func (b *Book) PostAll(ctx context.Context, entries []Keyed, opts ...PostOption) (eventstore.Token, error) {
	var p posting
	for _, opt := range opts {
		opt(&p)
	}
	receipt, err := b.transact(ctx, func(w *aggregate.Work) error {
		if err := b.preload(w, entries...); err != nil {
			return err
		}
		for _, e := range entries {
			p.key, p.entry = e.Key, e.Entry
			if err := b.post(w, p); err != nil {
				return err
			}
		}
		return nil
	})
	return receipt.Token, err
}

// preload reads the accounts of the entries together.
func (b *Book) preload(w *aggregate.Work, entries ...Keyed) error {
	var names []string
	for _, e := range entries {
		for _, p := range e.Entry.Postings {
			names = append(names, p.Account)
		}
	}
	return b.accounts.Preload(w, names...)
}
