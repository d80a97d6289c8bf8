package reports

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/govalues/decimal"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/projection"
)

var (
	// ErrNoEntry means that no entry key has the given prefix.
	ErrNoEntry = errors.New("no such entry")
	// ErrManyEntries means that several entry keys have the given prefix.
	ErrManyEntries = errors.New("more than one entry")
)

// Line is the balance of one account in one commodity.
type Line struct {
	Account   string
	Commodity string
	Balance   decimal.Decimal
}

// Now returns all non-zero balances, sorted by [Compare].
func Now(ctx context.Context, db projection.Querier) ([]Line, error) {
	var lines []Line
	for row, err := range Balances.All(ctx, db) {
		if err != nil {
			return nil, fmt.Errorf("reports: balances: %w", err)
		}
		lines = append(lines, Line{Account: row.Key.Account, Commodity: row.Key.Commodity, Balance: row.State.Amount})
	}
	slices.SortFunc(lines, Compare)
	return lines, nil
}

// Of returns an account's non-zero balances, sorted by commodity. An unknown account has none.
func Of(ctx context.Context, db projection.Querier, account string) ([]Line, error) {
	return queryLines(ctx, db, "balances of an account", accountBalancesSQL, account)
}

const accountBalancesSQL = `SELECT account, commodity, amount::text FROM readmodels.balances WHERE account = $1`

// Before returns the non-zero balances of the postings dated before date, sorted by [Compare].
func Before(ctx context.Context, db projection.Querier, date journal.Date) ([]Line, error) {
	return queryLines(ctx, db, "balances before "+date.String(), balancesBeforeSQL, date.String())
}

const balancesBeforeSQL = `
SELECT account, commodity, sum(amount)::text
  FROM readmodels.movements
 WHERE date < $1
 GROUP BY account, commodity
HAVING sum(amount) <> 0`

func queryLines(ctx context.Context, db projection.Querier, operation, sql string, args ...any) ([]Line, error) {
	rows, err := db.Query(ctx, sql, args...)
	if err != nil {
		return nil, fmt.Errorf("reports: %s: %w", operation, err)
	}
	lines, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (Line, error) {
		var line Line
		var balance string
		err := row.Scan(&line.Account, &line.Commodity, &balance)
		if err == nil {
			line.Balance, err = journal.ParseAmount(balance)
		}
		return line, err
	})
	if err != nil {
		return nil, fmt.Errorf("reports: %s: %w", operation, err)
	}
	slices.SortFunc(lines, Compare)
	return lines, nil
}

// FindEntry returns the only entry key that begins with prefix.
func FindEntry(ctx context.Context, db projection.Querier, prefix string) (string, error) {
	// Keys sort bytewise and have no digit after "f", so prefix+"g" is an upper bound.
	rows, err := db.Query(ctx, findEntrySQL, prefix, prefix+"g")
	if err != nil {
		return "", fmt.Errorf("reports: find entry: %w", err)
	}
	keys, err := pgx.CollectRows(rows, pgx.RowTo[string])
	switch {
	case err != nil:
		return "", fmt.Errorf("reports: find entry: %w", err)
	case len(keys) == 0:
		return "", fmt.Errorf("reports: find entry: %w for key prefix %q: copy the key from an account's history", ErrNoEntry, prefix)
	case len(keys) > 1:
		return "", fmt.Errorf("reports: find entry: %w for key prefix %q: use a longer prefix, such as %s", ErrManyEntries, prefix, keys[0][:min(len(prefix)+4, len(keys[0]))])
	}
	return keys[0], nil
}

const findEntrySQL = `SELECT key FROM readmodels.entries WHERE key >= $1 AND key < $2 ORDER BY key LIMIT 2`

// accountTypes lists the prefixes of account names, in the order of a balance sheet and an income statement.
var accountTypes = []string{"asset", "liabilit", "equity", "income", "revenue", "expense"}

func accountRank(name string) int {
	name = strings.ToLower(name)
	i := slices.IndexFunc(accountTypes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	if i < 0 {
		return len(accountTypes)
	}
	return i
}

// Compare orders lines by account type: assets, liabilities, equity, income, expenses, then all other accounts. Within
// a type, it orders by the segments of the account name, then by commodity.
func Compare(a, b Line) int {
	return cmp.Or(
		cmp.Compare(accountRank(a.Account), accountRank(b.Account)),
		slices.Compare(strings.Split(a.Account, ":"), strings.Split(b.Account, ":")),
		cmp.Compare(a.Commodity, b.Commodity))
}
