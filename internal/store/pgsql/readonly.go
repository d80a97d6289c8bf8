package pgsql

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// noWritesKey marks, in its custom data, a connection that [ForbidWrites] has configured.
const noWritesKey = "daybook.no_writes"

// ForbidWrites makes the transactions of a pool read-only by default. Behind a pooler, whose sessions other clients
// share, that applies only to the statements of [Maintenance].
func ForbidWrites(cfg *pgxpool.Config) {
	setIfDirect(cfg, `set_config('default_transaction_read_only', 'on', false)`)
	AfterConnect(cfg, func(_ context.Context, conn *pgx.Conn) error {
		conn.PgConn().CustomData()[noWritesKey] = true
		return nil
	})
}

// accessModeSQL returns what must follow the start of a transaction on conn.
func accessModeSQL(conn *pgx.Conn) string {
	if conn.PgConn().CustomData()[noWritesKey] == nil {
		return ""
	}
	return "; SET TRANSACTION READ ONLY"
}
