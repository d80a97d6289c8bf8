package projection

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/projection/handlertx"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// trialEvents is the number of events of each type with which handlers are tried.
const trialEvents = 50

// trialViewsSQL returns the statements that give each table of the schema $1 a view in the schema $2. The views need none
// of the store's functions, which an earlier release lacks.
const trialViewsSQL = `
SELECT format('CREATE SCHEMA %I;', $2::text) || string_agg(format('CREATE VIEW %I.%I AS TABLE %I.%2$I;', $2::text, relname, $1::text), '')
  FROM pg_class WHERE relnamespace = to_regnamespace($1) AND relkind IN ('r', 'p')`

// CheckTenants returns the reason why the handlers of p cannot be confined to one tenant, or nil. With trial, it also runs
// them on some stored events. It changes nothing, and works on the schema of an earlier release.
func (internals) CheckTenants(ctx context.Context, pool *pgxpool.Pool, p Definition, trial bool) error {
	d, err := p.define()
	if err != nil || d.confinedHandlers() == nil {
		return err
	}
	if err = d.requireTables(); err == nil {
		err = versions.RequireConfinable(ctx, pool, d.declared().Storage())
	}
	if err == nil && trial {
		err = d.tryConfined(ctx, pool)
	}
	if err != nil {
		return fmt.Errorf("projection %s: %w", d, err)
	}
	return nil
}

// tryConfined replays the first events of each type into new tables, and rolls back. It refuses only a handler that fails
// on the views of one tenant and succeeds on the tables.
func (d *definition) tryConfined(ctx context.Context, pool *pgxpool.Pool) error {
	tx, err := pool.BeginTx(ctx, pgsql.MaintenanceTx())
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback(ctx) }() // if this fails, the pool closes the connection
	var events []eventstore.RecordedEvent
	for _, name := range d.types {
		page, err := eventlog.Reader{DB: tx, Schema: d.ref.Store}.Scan(ctx, eventlog.Query{Through: eventlog.Unbounded, Types: []string{name}, Limit: trialEvents, Unchecked: true})
		if err != nil {
			return err
		}
		events = append(events, page.Events...)
	}
	slices.SortFunc(events, func(a, b eventstore.RecordedEvent) int { return a.Position.Compare(b.Position) })

	confined := *d.confinedHandlers()
	confined.replaying = true
	if len(d.tables) > 0 {
		confined.schema = "trial_" + strings.ToLower(rand.Text())
		if handlertx.CreateSchema(ctx, tx, d.ref.Store, confined.schema, d.tables, d.setup) != nil {
			return ctx.Err() // the installation or the rebuild reports a Setup that fails
		}
		if err := versions.RequireConfinable(ctx, tx, confined.schema); err != nil {
			return err
		}
		var views string
		if err := tx.QueryRow(ctx, trialViewsSQL, confined.schema, versions.ConfinedSchema(confined.schema)).Scan(&views); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, views); err != nil {
			return err
		}
	}
	direct := confined
	direct.global = true
	for _, e := range events {
		if refusal, failed := errors.AsType[*pgconn.PgError](confined.try(ctx, tx, e)); failed && direct.try(ctx, tx, e) == nil {
			return fmt.Errorf("the handler of %q fails on the SQL views that show it one tenant: %s: name the columns in ON CONFLICT, "+
				"and do without system columns such as xmax, the tables of versions and, before PostgreSQL 17, MERGE", e.Type, refusal.Message)
		}
	}
	return ctx.Err()
}

// try runs the handlers of one event in a savepoint.
func (h *handlers) try(ctx context.Context, tx pgx.Tx, e eventstore.RecordedEvent) error {
	plan, err := h.Plan(ctx, []eventstore.RecordedEvent{e})
	if err != nil {
		return err
	}
	return pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error {
		if h.schema != "" {
			if _, err := handlertx.Enter(ctx, tx, h.store, h.schema, !h.global); err != nil {
				return err
			}
		}
		if err := plan.(*handlerPlan).runAll(replay.Mark(ctx), handlertx.NewTap(tx)); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "SET CONSTRAINTS ALL IMMEDIATE; SET CONSTRAINTS ALL DEFERRED") // deferred triggers run without a tenant
		return err
	})
}
