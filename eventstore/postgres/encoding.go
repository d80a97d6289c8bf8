package postgres

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"
)

// checkPool rejects a nil pool and any encoding other than UTF-8. The driver always sends UTF-8, which the server would
// silently misread.
func checkPool(ctx context.Context, pool *pgxpool.Pool) error {
	if pool == nil {
		return errors.New("postgres: pool is nil: pass the pool of the store's database")
	}
	conn, err := pool.Acquire(ctx)
	if err != nil {
		return fmt.Errorf("postgres: connect: %w", markOutage(err))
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
