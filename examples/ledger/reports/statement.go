package reports

import (
	"context"
	"fmt"

	"github.com/govalues/decimal"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/projection"
)

// LineKind says what a [StatementLine] shows.
type LineKind string

// A statement has an opening line, its postings and a closing line for each commodity.
const (
	OpeningLine LineKind = "opening"
	PostingLine LineKind = "posting"
	ClosingLine LineKind = "closing"
)

// StatementLine is a line of a statement. An opening or closing line has only a date, a commodity and a balance.
type StatementLine struct {
	Kind LineKind
	Posting
	// Balance is the account's balance in the commodity after this line.
	Balance decimal.Decimal
}

// statementPage is the number of postings that a statement holds in memory.
const statementPage = 500

// Statement passes the lines of an account's statement to write, and stops at the first error. Postings are in the
// order of their dates, and within a day in the order of recording. An account without any posting up to the end of the
// period opens and closes at zero, without a commodity.
//
// The statement shows the account as of its first read, even if postings arrive meanwhile.
func Statement(ctx context.Context, db projection.Querier, account string, period Period, write func(StatementLine) error) error {
	s := statement{db: db, account: account, period: period, write: write}
	if err := s.writeAll(ctx); err != nil {
		return fmt.Errorf("reports: statement: %w", err)
	}
	return nil
}

type statement struct {
	db      projection.Querier
	account string
	period  Period
	write   func(StatementLine) error
	// version is the account's last posting when the statement began. Rows never change, so all reads up to it agree.
	version eventstore.Version
}

// region where

// where selects the account's postings by commodity and date, as far as they were known.
func (s *statement) where(commodity any, dates projection.Range) map[string]any {
	return map[string]any{
		"account":     s.account,
		"commodity":   commodity,
		"date":        dates,
		"recorded_at": projection.Range{Max: s.period.KnownAt}, // nil sets no bound
		"version":     projection.Range{Max: s.version},
	}
}

// endregion

func (s *statement) writeAll(ctx context.Context) error {
	last, err := Postings.Find(ctx, s.db, projection.Query{Where: map[string]any{"account": s.account}, Descending: true, Limit: 1})
	if err != nil {
		return err
	}
	if len(last.Rows) > 0 {
		s.version = last.Rows[0].Key.Version
	}
	commodities, err := s.commodities(ctx)
	if err != nil {
		return err
	}
	if len(commodities) == 0 {
		commodities = []string{""}
	}
	for _, commodity := range commodities {
		if err := s.writeCommodity(ctx, commodity); err != nil {
			return err
		}
	}
	return nil
}

// commodities returns those with a posting up to the end of the period, in order. It reads one row of each.
func (s *statement) commodities(ctx context.Context) ([]string, error) {
	var found []string
	var rest projection.Range
	for {
		next, err := Postings.Find(ctx, s.db, projection.Query{
			Where: s.where(rest, projection.Range{Max: s.period.Last}), OrderBy: []string{"commodity", "date"}, Limit: 1,
		})
		if err != nil || len(next.Rows) == 0 {
			return found, err
		}
		commodity := next.Rows[0].State.Commodity
		found = append(found, commodity)
		rest.Above = commodity
	}
}

func (s *statement) writeCommodity(ctx context.Context, commodity string) error {
	var balance decimal.Decimal
	earlier := projection.Query{Where: s.where(commodity, projection.Range{Below: s.period.First})}
	if err := Postings.Sum(ctx, s.db, earlier, "amount", &balance); err != nil {
		return err
	}
	writeBalance := func(kind LineKind, date journal.Date) error {
		return s.write(StatementLine{Kind: kind, Posting: Posting{Date: date, Commodity: commodity}, Balance: balance})
	}
	if err := writeBalance(OpeningLine, s.period.First); err != nil {
		return err
	}
	within := projection.Query{
		Where: s.where(commodity, projection.Range{Min: s.period.First, Max: s.period.Last}), OrderBy: []string{"date"}, Limit: statementPage,
	}
	for {
		page, err := Postings.Find(ctx, s.db, within)
		if err != nil {
			return err
		}
		for _, row := range page.Rows {
			if balance, err = journal.Add(balance, row.State.Amount); err != nil {
				return err
			}
			if err := s.write(StatementLine{Kind: PostingLine, Posting: row.State, Balance: balance}); err != nil {
				return err
			}
		}
		if page.Next == "" {
			return writeBalance(ClosingLine, s.period.Last)
		}
		within.After = page.Next
	}
}
