package laws

import (
	"cmp"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/decimaltest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

// ledgerPosting is a command, its event, and the sum of such events in a row.
type ledgerPosting struct {
	Account, Commodity string
	Amount             decimaltest.Decimal
}

func (p ledgerPosting) Decide(int) ([]ledgerPosting, error) { return []ledgerPosting{p}, nil }

func (p ledgerPosting) key() string { return p.Account + " " + p.Commodity }

// ledgerConversion is the account that balances an entry which exchanges commodities.
const ledgerConversion = "Conversion"

var (
	ledgerEvents   = eventstore.NewCatalog(eventstore.TypeOf[ledgerPosting]("ledger.posted"))
	ledgerAccount  = aggregate.Define("account", func(n int, _ ledgerPosting) int { return n + 1 }, ledgerEvents)
	ledgerBalances = projection.View[string, ledgerPosting]{
		Name: "balances", Version: 1, Events: ledgerEvents,
		Folds: []projection.Fold[string, ledgerPosting]{projection.On(
			func(e projection.Event[ledgerPosting]) string { return e.Payload.key() },
			func(sum ledgerPosting, e projection.Event[ledgerPosting]) ledgerPosting {
				e.Payload.Amount = e.Payload.Amount.Add(sum.Amount)
				return e.Payload
			})},
	}
)

// ledgerFiles returns the three-year journal and its balances, or the sample of the reference ledger without the
// acceptance data.
func ledgerFiles() (journal, balances string) {
	if dir := os.Getenv("DAYBOOK_ACCEPTANCE_DATA"); dir != "" {
		return filepath.Join(dir, "ledger-3years.csv"), filepath.Join(dir, "ledger-3years-balances.csv")
	}
	return "../../../examples/ledger/testdata/journal.csv", "../../../examples/ledger/testdata/balances.csv"
}

// ledgerRead returns the postings of a file, grouped by runs of the same value in its first column.
func ledgerRead(t *testing.T, path, amount string) (entries [][]ledgerPosting) {
	data, err := os.ReadFile(path)
	livetest.Check(t, err)
	rows, err := csv.NewReader(strings.NewReader(string(data))).ReadAll()
	livetest.Check(t, err)
	for i, row := range rows[1:] {
		column := func(name string) string { return row[slices.Index(rows[0], name)] }
		if row[0] != rows[i][0] {
			entries = append(entries, nil)
		}
		last := &entries[len(entries)-1]
		*last = append(*last, ledgerPosting{column("account"), column("commodity"), decimaltest.MustParse(column(amount))})
	}
	return entries
}

// ledgerTrialBalance returns the sums by commodity that are not zero.
func ledgerTrialBalance(postings []ledgerPosting) map[string]decimaltest.Decimal {
	sums := map[string]decimaltest.Decimal{}
	for _, p := range postings {
		sums[p.Commodity] = sums[p.Commodity].Add(p.Amount)
	}
	maps.DeleteFunc(sums, func(_ string, sum decimaltest.Decimal) bool { return sum.IsZero() })
	return sums
}

// ledgerRows reads the view in one statement.
func ledgerRows(ctx context.Context, pool *pgxpool.Pool) ([]ledgerPosting, error) {
	rows, _ := pool.Query(ctx, "SELECT account, commodity, amount::text FROM readmodels.balances")
	return pgx.CollectRows(rows, pgx.RowToStructByPos[ledgerPosting])
}

// ledgerPost sends one command per posting in a transaction of its own, which it repeats after a deadlock.
func ledgerPost(ctx context.Context, app *daybook.App, pool *pgxpool.Pool, entry []ledgerPosting) (err error) {
	for err = eventstore.ErrBusy; errors.Is(err, eventstore.ErrBusy); {
		err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			for _, p := range entry {
				if _, err := app.WithTx(tx).Send(ctx, p.Account, p); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return err
}

// Eight callers post a journal while its view is rebuilt again and again. In the order of the file, their transactions
// can also run into deadlocks.
func TestTrialBalanceIsZeroWhileEntriesArePosted(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	journal, balances := ledgerFiles()
	for name, sorted := range map[string]bool{"by account": true, "in the order of the file": false} {
		t.Run(name, func(t *testing.T) {
			entries := ledgerRead(t, journal, "amount")
			for i, entry := range entries {
				for commodity, sum := range ledgerTrialBalance(entry) {
					entries[i] = append(entries[i], ledgerPosting{ledgerConversion, commodity, sum.Neg()})
				}
				if sorted {
					slices.SortStableFunc(entries[i], func(a, b ledgerPosting) int { return cmp.Compare(a.Account, b.Account) })
				}
			}
			rows := ledgerRun(t, entries)
			got := map[string]decimaltest.Decimal{}
			for _, row := range rows {
				if row.Account != ledgerConversion && !row.Amount.IsZero() {
					got[row.key()] = row.Amount
				}
			}
			want := map[string]decimaltest.Decimal{}
			for _, row := range slices.Concat(ledgerRead(t, balances, "balance")...) {
				if !row.Amount.IsZero() {
					want[row.key()] = row.Amount
				}
			}
			if !maps.EqualFunc(got, want, decimaltest.Decimal.Equal) {
				t.Errorf("the balances are\n%v\nwant\n%v", got, want)
			}
		})
	}
}

// ledgerRun posts entries, checks 500 readings that are spread among them, and returns the final rows.
func ledgerRun(t *testing.T, entries [][]ledgerPosting) []ledgerPosting {
	const callers, readings = 8, 500
	pool := pgtest.New(t, pgtest.WithMaxConns(callers+4))
	app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(app.Close)
	daybook.Command(app, "ledger.post", daybook.Aggregate(app, ledgerAccount), ledgerPosting.Decide)
	app.Project(ledgerBalances)
	apptest.Start(t, app)

	posting, done := context.WithCancel(t.Context())
	defer done()
	var rebuilder errgroup.Group
	rebuilds, ops := 0, admin.New(pool, "")
	livetest.Check(t, ops.Rebuild(t.Context(), ledgerBalances.Name))
	rebuilder.Go(func() (err error) {
		for err = ops.Wait(t.Context(), ledgerBalances.Name, nil); err == nil && posting.Err() == nil; rebuilds++ {
			err = cmp.Or(ops.Rebuild(t.Context(), ledgerBalances.Name), ops.Wait(t.Context(), ledgerBalances.Name, nil))
		}
		return err
	})

	posters, ctx := errgroup.WithContext(t.Context())
	posters.SetLimit(callers)
	states, read := map[string]bool{}, 0
	for i, entry := range entries {
		posters.Go(func() error { return ledgerPost(ctx, app, pool, entry) })
		for ; read < readings*(i+1)/len(entries); read++ {
			rows, err := ledgerRows(t.Context(), pool)
			if sums := ledgerTrialBalance(rows); err != nil || len(sums) > 0 {
				t.Errorf("reading %d: the trial balance is %v, error %v", read, sums, err)
			}
			states[fmt.Sprint(rows)] = true
		}
	}
	err := posters.Wait()
	done()
	livetest.Check(t, errors.Join(err, rebuilder.Wait(), apptest.WaitIdle(t, app)))
	t.Logf("%d entries, %d readings of %d states, %d rebuilds", len(entries), read, len(states), rebuilds+1)
	rows, err := ledgerRows(t.Context(), pool)
	livetest.Check(t, err)
	return rows
}
