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

// PostAll posts new entries atomically, in one append. Each entry is checked against the balances after the earlier
// ones. A broken rule returns a [*RejectedError]. A duplicate returns an error that matches
// [aggregate.ErrExists].
func (b *Book) PostAll(ctx context.Context, entries []Keyed, opts ...PostOption) (eventstore.Token, error) {
	var p postRequest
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

// preload loads all accounts of the entries in one batch.
func (b *Book) preload(w *aggregate.Work, entries ...Keyed) error {
	var names []string
	for _, e := range entries {
		for _, p := range e.Entry.Postings {
			names = append(names, p.Account)
		}
	}
	return b.accounts.Preload(w, names...)
}
