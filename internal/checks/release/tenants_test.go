package release_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"math/big"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/checks/release/bookkeeper/books"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

var buildBookkeeper = buildOnce(release.Commit, "internal/checks/release/bookkeeper")

// None of these queries has a condition on the tenant.
const (
	balancesSQL   = "SELECT jsonb_object_agg(tenant || ' ' || key, millionths) FROM readmodels.balances"
	statementsSQL = "SELECT jsonb_object_agg(tenant || ' ' || key, millionths) FROM readmodels.statements"
	leakedSQL     = "SELECT count(*) FROM readmodels.statements WHERE millionths <> own"
	// trialBalanceSQL adds up how far each commodity is from zero.
	trialBalanceSQL = "SELECT sum(abs(total))::bigint FROM (SELECT sum(millionths) FROM readmodels.balances GROUP BY commodity) t (total)"
)

// Release 0.7 stores a journal for two tenants, and lets their amounts mix. After the upgrade, default settings keep the
// tenants apart, and show no half of an entry.
func TestUpgradeSeparatesTenantsAndKeepsEntriesWhole(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	l := newLedgerStore(t)
	journal := l.postings()
	f := &firms{T: t, pool: l.pool, journals: map[string][][]books.Posted{"acme": journal, "globex": slices.Clone(journal[len(journal)/2:])}}
	f.fillAndLeak()
	f.upgrade()

	f.app = apptest.Start(t, f.newApp(daybook.Config{Tenants: true}))
	livetest.Check(t, apptest.WaitIdle(t, f.app)) // for the rebuild of the statements
	for _, sql := range []string{balancesSQL, statementsSQL} {
		f.wantOwnSums(sql)
		if _, err := f.pool.Exec(t.Context(), sql); !pgsql.Is(err, "DB014") {
			t.Errorf("%s: got %v without a tenant, want the SQLSTATE DB014", sql, err)
		}
	}

	poisoned := slices.Clone(journal[0])
	poisoned[len(poisoned)-1].Poison = true
	f.wantAcmeWaits(f.post("acme", poisoned))
	var acme, globex eventstore.Token
	for i := range 500 {
		if i%5 == 0 {
			next := journal[i%len(journal)]
			acme, globex = f.post("acme", next), f.post("globex", next)
			f.journals["globex"] = append(f.journals["globex"], next)
		}
		for tenant := range f.journals {
			if got := f.query[int64](tenant, trialBalanceSQL); got != 0 {
				t.Fatalf("reading %d: the trial balance of %s is off by %d millionths", i, tenant, got)
			}
		}
	}
	f.wantAcmeWaits(acme)
	livetest.Check(t, f.readAt("globex", globex))
	f.wantOwnSums(balancesSQL)
}

// postings converts the journal. An entry that exchanges commodities gets further postings, which balance each of them.
func (l *ledgerStore) postings() (journal [][]books.Posted) {
	column := func(row []string, name string) string { return row[slices.Index(l.header, name)] }
	for _, rows := range l.entries {
		var postings []books.Posted
		open := map[string]int64{}
		for _, row := range rows {
			amount, ok := new(big.Rat).SetString(column(row, "amount"))
			if !ok || !amount.Mul(amount, big.NewRat(1e6, 1)).IsInt() {
				l.Fatalf("the amount of %q is no number of millionths", row)
			}
			p := books.Posted{Account: column(row, "account"), Commodity: column(row, "commodity"), Millionths: amount.Num().Int64()}
			postings = append(postings, p)
			open[p.Commodity] += p.Millionths
		}
		for _, commodity := range slices.Sorted(maps.Keys(open)) {
			if open[commodity] != 0 {
				postings = append(postings, books.Posted{Account: "conversion", Commodity: commodity, Millionths: -open[commodity]})
			}
		}
		journal = append(journal, postings)
	}
	return journal
}

// firms is a store of the program bookkeeper. The working tree runs on it in the test's process.
type firms struct {
	*testing.T
	pool     *pgxpool.Pool
	app      *daybook.App
	journals map[string][][]books.Posted // the entries that each tenant's balances must show
}

// fillAndLeak lets release 0.7 post the journals, and checks that a query and the handler see both tenants there.
func (f *firms) fillAndLeak() {
	bin, err := buildBookkeeper()
	livetest.Check(f, err)
	input, err := json.Marshal(f.journals)
	livetest.Check(f, err)
	cmd := command(f.T, pgtest.URL(f.pool), filepath.Join(bin, "bookkeeper"))
	cmd.Stdin = bytes.NewReader(input)
	output(f.T, cmd)

	both := f.sums("acme")
	maps.Copy(both, f.sums("globex"))
	if got := livetest.QueryValue[map[string]int64](f, f.pool, balancesSQL); !maps.Equal(got, both) {
		f.Fatalf("release %s shows the balances\n%v\nwant those of both tenants:\n%v", release.Version, got, both)
	}
	leaked := livetest.QueryValue[int](f, f.pool, leakedSQL)
	if leaked == 0 {
		f.Fatalf("the handler has leaked nothing in release %s", release.Version)
	}
	f.Logf("release %s has stored another tenant's money in %d of %d rows", release.Version, leaked, len(both))
}

// upgrade migrates the store, after an attempt without the declaration has changed nothing.
func (f *firms) upgrade() {
	const converted = "tenant-sql-converted"
	before := f.dump()
	apptest.WantError(f.T, f.newApp(daybook.Config{Tenants: true}).Migrate(f.Context()), converted)
	if !slices.Equal(f.dump(), before) {
		f.Fatal("the migration without the declaration has changed the database")
	}
	livetest.Check(f, f.newApp(daybook.Config{Tenants: true, Accept: []string{converted}}).Migrate(f.Context()))
}

// dump returns the lines of a dump, apart from those with the random key of pg_dump.
func (f *firms) dump() []string {
	lines := strings.Split(output(f.T, clientProgram(f.T, "pg_dump", f.pool)), "\n")
	return slices.DeleteFunc(lines, func(line string) bool {
		return strings.HasPrefix(line, `\restrict `) || strings.HasPrefix(line, `\unrestrict `)
	})
}

func (f *firms) newApp(cfg daybook.Config) *daybook.App {
	app := daybook.New(f.pool, cfg)
	f.Cleanup(app.Close)
	books.Register(app)
	return app
}

func (f *firms) post(tenant string, postings []books.Posted) eventstore.Token {
	f.Helper()
	result, err := books.Post(f.Context(), f.app, tenant, postings)
	livetest.Check(f, err)
	return result.Token
}

func (f *firms) query[V any](tenant, sql string) (value V) {
	f.Helper()
	livetest.Check(f, f.app.SQL(f.pool).QueryRow(daybook.WithTenant(f.Context(), tenant), sql).Scan(&value))
	return value
}

// readAt reads one of a tenant's balances with a token.
func (f *firms) readAt(tenant string, token eventstore.Token) error {
	ctx, key := daybook.WithTenant(f.Context(), tenant), f.journals[tenant][0][0].Key()
	_, err := books.Balances.Get(ctx, f.pool, key, projection.AtLeast(token), projection.Within(livetest.Timeout))
	return err
}

func (f *firms) wantAcmeWaits(token eventstore.Token) {
	f.Helper()
	err := f.readAt("acme", token)
	if parked, ok := errors.AsType[*projection.ParkedError](err); !ok || parked.WaitsAt.IsZero() {
		f.Fatalf("got %v, want an error that says that the view waits", err)
	}
}

// sums adds up the journal of a tenant.
func (f *firms) sums(tenant string) map[string]int64 {
	sums := map[string]int64{}
	for _, p := range slices.Concat(f.journals[tenant]...) {
		sums[tenant+" "+p.Key()] += p.Millionths
	}
	return sums
}

// wantOwnSums checks that a query shows each tenant the sums of its journal, and no other row.
func (f *firms) wantOwnSums(sql string) {
	f.Helper()
	for tenant := range f.journals {
		if got, want := f.query[map[string]int64](tenant, sql), f.sums(tenant); !maps.Equal(got, want) {
			f.Errorf("%s: %s sees\n%v\nwant\n%v", sql, tenant, got, want)
		}
	}
}
