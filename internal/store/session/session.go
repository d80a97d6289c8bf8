// Package session has the checks of a pool and its sessions that the store and its migrations share.
package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// MarkOutage makes an error of the store's own statements match [eventstore.ErrUnavailable] if it is an outage,
// a statement timeout or a lock timeout.
func MarkOutage(err error) error {
	if errors.Is(err, sentinel.ErrStandby) { // a failover is in progress
		return outage.Mark(err)
	}
	return pgsql.MarkOwn(err)
}

func SchemaName(name string) (string, error) {
	if err := pgsql.CheckSchema(name); err != nil {
		return "", fmt.Errorf("postgres: Schema: %w", err)
	}
	return cmp.Or(name, pgsql.DefaultSchema), nil
}

func CachesStatements(cfg *pgxpool.Config) bool {
	return cfg.ConnConfig.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement
}

// CheckPool rejects a nil pool and any encoding other than UTF-8. The driver always sends UTF-8, which the server would
// silently misread.
func CheckPool(ctx context.Context, pool *pgxpool.Pool) error {
	if pool == nil {
		return errors.New("postgres: pool is nil: pass the pool of the store's database")
	}
	conn, err := pool.Acquire(ctx)
	if err != nil {
		return fmt.Errorf("postgres: connect: %w", MarkOutage(err))
	}
	defer conn.Release()
	for parameter, remedy := range map[string]string{
		"server_encoding": "create the database with ENCODING 'UTF8'",
		"client_encoding": "remove it from the connection string and the role's settings",
	} {
		// A pooler may not forward the parameter.
		if got := conn.Conn().PgConn().ParameterStatus(parameter); got != "" && got != "UTF8" {
			return fmt.Errorf("postgres: %s is %s, not UTF8: %s", parameter, got, remedy)
		}
	}
	return nil
}

// Inspect reports whether conn leads to a standby or through a pooler. A pooler announces its own process ID
// instead of the backend's. The check leaves no state on the server.
func Inspect(ctx context.Context, conn *pgx.Conn) (standby, pooler bool, err error) {
	var backend uint32
	if err := conn.QueryRow(ctx, `SELECT pg_is_in_recovery(), pg_backend_pid()`, pgx.QueryExecModeExec).Scan(&standby, &backend); err != nil {
		return false, false, err
	}
	return standby, backend != conn.PgConn().PID(), nil
}
