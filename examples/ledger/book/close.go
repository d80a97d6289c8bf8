package book

import (
	"context"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/account"
)

// Closed records that the books are closed up to the end of Year.
type Closed struct{ Year int }

// Type has one aggregate, whose state is the last closed year. It binds the accounts that are opened later.
var Type = aggregate.Define("books", func(_ int, e Closed) int { return e.Year },
	eventstore.NewCatalog(eventstore.TypeOf[Closed]("books.closed")))

const booksID = "main"

// CloseYear closes a year for the accounts that have no postings yet. Afterwards, call [Book.CarryForward] for every
// existing account. Both calls can be repeated.
func (b *Book) CloseYear(ctx context.Context, year int) error {
	_, err := b.books.Handle(ctx, booksID, func(closed int) ([]Closed, error) {
		if year <= closed {
			return nil, nil
		}
		return []Closed{{year}}, nil
	})
	return err
}

// CarryForward closes a year for one account and starts its new period. It reports whether the year was still open.
func (b *Book) CarryForward(ctx context.Context, name string, year int) (bool, error) {
	result, err := b.accounts.Handle(ctx, name, account.CloseYear{Year: year}.Decide)
	return result.Written > 0, err
}

// inheritClosedYear applies the last closed year to an account before its first posting. Later postings need not read
// the books, so they do not contend for that stream.
func (b *Book) inheritClosedYear(w *aggregate.Work, member aggregate.Member[account.Account, account.Event]) error {
	if a, err := member.State(); err != nil || len(a.Holdings) > 0 {
		return err
	}
	year, err := b.books.In(w, booksID).State()
	if err != nil {
		return err
	}
	return member.Decide(account.CloseYear{Year: year}.Decide)
}
