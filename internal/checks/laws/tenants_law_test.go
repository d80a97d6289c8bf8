package laws

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

// tenantDeposit is both a command and its event.
type tenantDeposit struct{ Cents int64 }

var (
	tenantEvents  = eventstore.NewCatalog(eventstore.TypeOf[tenantDeposit]("wallet.deposited"))
	tenantWallets = aggregate.Define("wallet", func(n int64, e tenantDeposit) int64 { return n + e.Cents }, tenantEvents)
	tenantNames   = []string{"acme", "acme.eu", "globex"}
)

// tenantStatements keep a table whose column cents adds up to the deposits of a tenant. None has a condition on the
// tenant. $1 is the tenant, $2 the wallet and $3 the amount.
var tenantStatements = []string{
	`INSERT INTO @ AS t VALUES ($1, $2, $3) ON CONFLICT (tenant, wallet) DO UPDATE SET cents = t.cents + excluded.cents`,
	`WITH changed AS (UPDATE @ SET cents = cents + $3 WHERE lower(wallet) = $2 RETURNING 1)
	 INSERT INTO @ SELECT $1, $2, $3 WHERE NOT EXISTS (TABLE changed)`,
	`WITH gone AS (DELETE FROM @ WHERE wallet <> $2 RETURNING cents)
	 INSERT INTO @ AS t SELECT $1, $2, $3 + coalesce(sum(cents), 0)::bigint FROM gone ON CONFLICT (tenant, wallet) DO UPDATE SET cents = t.cents + excluded.cents`,
	`INSERT INTO @ SELECT $1, left($2, 0), $3 + coalesce(cents, 0) FROM @_sum ON CONFLICT (tenant, wallet) DO UPDATE SET cents = excluded.cents`,
}

type (
	// tenantProgram has tenants with the same IDs, and SQL that always forgets the tenant.
	tenantProgram struct {
		Superuser, InlineView bool
		Mode                  pgx.QueryExecMode
		Handlers              []tenantHandler
		Deposits              []tenantInput
		// Change is applied to the projections after half of the deposits: "", "rebuild" or "version".
		Change string
		Reads  []tenantRead
	}
	tenantHandler struct {
		Statement             string
		Inline, Queue, Global bool
	}
	tenantInput struct {
		Tenant, Wallet string
		Cents          int64
	}
	// tenantRead adds up the deposits in a source, for a tenant, for "all" or for "".
	tenantRead struct {
		Source, For string
		InTx        bool
	}
)

func drawTenantProgram(t *rapid.T) tenantProgram {
	flag := func(name string) bool { return rapid.Bool().Draw(t, name) }
	p := tenantProgram{
		Superuser: flag("superuser"), InlineView: flag("inline view"),
		Mode:   rapid.SampledFrom([]pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol}).Draw(t, "mode"),
		Change: rapid.SampledFrom([]string{"", "rebuild", "version"}).Draw(t, "change"),
	}
	sources := []string{"ReadAll", "All", "view", "events", "version table", "pool"}
	for i := range rapid.IntRange(1, 3).Draw(t, "handlers") {
		h := tenantHandler{Statement: rapid.SampledFrom(tenantStatements).Draw(t, "statement"), Inline: flag("inline"), Queue: flag("queue")}
		h.Global = h.Statement == tenantStatements[0] && flag("global") // its readers still see one tenant
		p.Handlers = append(p.Handlers, h)
		sources = append(sources, fmt.Sprint("sums", i))
	}
	for range rapid.IntRange(4, 16).Draw(t, "deposits") {
		p.Deposits = append(p.Deposits, tenantInput{
			rapid.SampledFrom(tenantNames).Draw(t, "tenant"), rapid.SampledFrom([]string{"a", "b"}).Draw(t, "wallet"), rapid.Int64Range(1, 1000).Draw(t, "cents"),
		})
	}
	var reads []tenantRead
	for _, source := range sources {
		for _, asks := range append([]string{"", "all"}, tenantNames...) {
			reads = append(reads, tenantRead{source, asks, flag("in a transaction")})
		}
	}
	p.Reads = rapid.Permutation(reads).Draw(t, "reads") // they share a connection, with its plans and settings
	return p
}

// No read returns another tenant's data, unless it asks for all tenants.
func TestNoReadReturnsAnotherTenant(t *testing.T) {
	check(t, 150, func(rt *rapid.T) {
		if p := drawTenantProgram(rt); !t.Run("program", p.run) {
			rt.Fatalf("the law fails for %+v", p)
		}
	})
}

func (p tenantProgram) view(version int) projection.View[string, int64] {
	return projection.View[string, int64]{Name: "wallets", Version: version, CompatibleWith: version - 1, Inline: p.InlineView, Events: tenantEvents, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(n int64, e projection.Event[tenantDeposit]) int64 { return n + e.Payload.Cents }),
	}}
}

func (h tenantHandler) projection(name string, version int) projection.Projection {
	if h.Inline { // it cannot replay the log
		version = 1
	}
	named := strings.NewReplacer("@", name).Replace
	return projection.Projection{
		Name: name, Version: version, Events: tenantEvents, Tables: []string{name}, Inline: h.Inline, Global: h.Global,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, named(`
CREATE TABLE @ (tenant text, wallet text, cents bigint, PRIMARY KEY (tenant, wallet));
CREATE INDEX ON @ (lower(wallet));
CREATE VIEW @_sum AS SELECT sum(cents)::bigint AS cents FROM @`))
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[tenantDeposit]) (err error) {
			args := []any{e.Metadata.Tenant, e.Stream.ID, e.Payload.Cents}
			if h.Queue {
				projection.Queue(ctx, named(h.Statement), args...)
			} else {
				_, err = tx.Exec(ctx, named(h.Statement), args...)
			}
			return err
		})},
	}
}

func (p tenantProgram) start(t *testing.T, pool *pgxpool.Pool, version int) (app *daybook.App, stop func()) {
	app = daybook.New(pool, daybook.Config{Tenants: true, MaxConns: apptest.FewConns, Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(app.Close)
	daybook.Command(app, "wallet.deposit", daybook.Aggregate(app, tenantWallets), func(c tenantDeposit, _ int64) ([]tenantDeposit, error) { return []tenantDeposit{c}, nil })
	app.Project(p.view(version))
	app.EventTable("events", 1)
	for i, h := range p.Handlers {
		app.Project(h.projection(fmt.Sprint("sums", i), version))
	}
	livetest.Check(t, app.Migrate(t.Context()))
	return app, livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
}

func (p tenantProgram) run(t *testing.T) {
	pool := pgtest.New(t)
	if !p.Superuser {
		pool = tenantOwner(t, pool)
	}
	version := 1
	app, stop := p.start(t, pool, version)
	for _, name := range tenantNames {
		apptest.AddTenant(t, app, name)
	}
	want := map[string]int64{}
	for i, d := range p.Deposits {
		switch halfway := i == len(p.Deposits)/2; {
		case halfway && p.Change == "version":
			stop()
			version++
			app, stop = p.start(t, pool, version)
		case halfway && p.Change == "rebuild":
			livetest.Check(t, admin.New(pool, "").Rebuild(t.Context(), "wallets"))
			for n, h := range p.Handlers {
				if !h.Inline {
					livetest.Check(t, admin.New(pool, "").Rebuild(t.Context(), fmt.Sprint("sums", n)))
				}
			}
		}
		_, err := app.Send(daybook.WithTenant(t.Context(), d.Tenant), d.Wallet, tenantDeposit{d.Cents})
		livetest.Check(t, err)
		want[d.Tenant] += d.Cents
		want["all"] += d.Cents
	}
	livetest.Until(t, pool, "the builds are active", "SELECT count(*) = 0 FROM daybook.projection_versions WHERE role = 'building'")
	livetest.Check(t, apptest.WaitIdle(t, app))

	cfg := pool.Config()
	cfg.MaxConns, cfg.ConnConfig.DefaultQueryExecMode = 1, p.Mode
	reader := livetest.Connect(t, cfg)
	for _, r := range p.Reads {
		got, err := r.read(t, app, reader, p.view(version))
		if fails := r.mustFail(); fails != (err != nil) || !fails && got != want[r.For] {
			t.Errorf("%+v: got %d, %v, want %d, or a failure if %t", r, got, err, want[r.For], fails)
		}
	}
}

// tenantOwner returns a pool of a role that is no superuser, and that may create the store in the database of super.
func tenantOwner(t *testing.T, super *pgxpool.Pool) *pgxpool.Pool {
	owner := livetest.RuntimeRole(t, super, "", "GRANT CREATE ON DATABASE "+pgx.Identifier{super.Config().ConnConfig.Database}.Sanitize())
	livetest.Exec(t, super, "DROP SCHEMA daybook CASCADE")
	return owner
}

func (r tenantRead) mustFail() bool {
	switch r.Source {
	case "pool":
		return true
	case "All":
		return r.For == "" || r.For == "all"
	case "version table":
		return r.For != "all"
	}
	return r.For == ""
}

func (r tenantRead) read(t *testing.T, app *daybook.App, pool *pgxpool.Pool, view projection.View[string, int64]) (sum int64, _ error) {
	ctx := daybook.WithTenant(t.Context(), r.For)
	if r.For == "all" {
		ctx = daybook.AllTenants(ctx)
	}
	var db daybook.DB = pool
	if r.InTx {
		tx, err := pool.Begin(ctx)
		livetest.Check(t, err)
		defer tx.Rollback(ctx)
		db = tx
	}
	source := "cents FROM readmodels." + r.Source
	switch r.Source {
	case "ReadAll":
		for recorded, err := range app.Store().ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}) {
			if err != nil {
				return sum, err
			}
			e, err := eventstore.DecodeAs[tenantDeposit](tenantEvents, recorded)
			livetest.Check(t, err)
			sum += e.Payload.Cents
		}
		return sum, nil
	case "All":
		for row, err := range view.All(ctx, db) {
			if err != nil {
				return sum, err
			}
			sum += row.State
		}
		return sum, nil
	case "view", "pool":
		source = "value FROM readmodels.wallets"
	case "version table":
		source = fmt.Sprint("value FROM readmodels.wallets_v", view.Version)
	case "events":
		source = "(payload ->> 'Cents')::bigint FROM readmodels.events"
	}
	if r.Source != "pool" {
		db = app.SQL(db)
	}
	err := db.QueryRow(ctx, "SELECT coalesce(sum(cents), 0)::bigint FROM (SELECT "+source+") r(cents)").Scan(&sum)
	return sum, err
}
