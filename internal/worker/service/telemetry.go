package service

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// TelemetryOf returns the hooks of the App that owns the store in a schema of db, or nil. See [instrument.OfStore].
func TelemetryOf(ctx context.Context, db any, schema string) *instrument.Hooks {
	return instrument.OfStore(ctx, db, func() string { return LocateStore(db, schema) })
}

// TallyOf returns the tally of the App that owns the store in a schema of db, or nil. See [instrument.Owner].
func TallyOf(db any, schema string) *report.Tally {
	pool, _ := db.(*pgxpool.Pool) // other types may not be comparable
	app := instrument.Owner(pool, cmp.Or(schema, pgsql.DefaultSchema), func() string { return LocateStore(db, schema) })
	if app == nil {
		return nil
	}
	tally, _ := app.Tally.(*report.Tally)
	return tally
}

// LocateStore returns the server, database and schema of a store, from the settings of db. It sends no query. The result
// is empty unless db is a pool, a connection or a transaction.
func LocateStore(db any, schema string) string {
	var cfg *pgx.ConnConfig
	switch db := db.(type) {
	case interface{ Config() *pgxpool.Config }:
		cfg = db.Config().ConnConfig
	case interface{ Config() *pgx.ConnConfig }:
		cfg = db.Config()
	case interface{ Conn() *pgx.Conn }:
		if conn := db.Conn(); conn != nil {
			cfg = conn.Config()
		}
	}
	if cfg == nil {
		return ""
	}
	// PostgreSQL's default for the database is the name of the user.
	return fmt.Sprintf("%s:%d/%s", cfg.Host, cfg.Port, pgsql.Quote(cmp.Or(cfg.Database, cfg.User), cmp.Or(schema, pgsql.DefaultSchema)))
}
