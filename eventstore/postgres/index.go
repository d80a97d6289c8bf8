package postgres

import (
	"context"
	"errors"
	"fmt"
	inventory "github.com/daybook-go/daybook/internal/store/schema"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/eventindex"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
)

// IndexEvents indexes the log by event type and stream category, so that a read or a rebuild that selects few events
// does not scan the others. The indexes are optional, because every append pays for them. An empty schema means "daybook".
//
// Appends and reads continue during the build, which waits for open transactions. It is idempotent, resumes an
// interrupted build, and covers future table partitions. It needs the tables' owner and a connection without a pooler.
func IndexEvents(ctx context.Context, pool *pgxpool.Pool, schema string) error {
	return buildIndexes(ctx, pool, schema, eventindex.Filters)
}

// IndexCorrelations indexes events and outbox messages by correlation ID, so that `daybook trace` and the console
// search the whole log without scanning it. Every append pays for the index. It is built like that of [IndexEvents].
func IndexCorrelations(ctx context.Context, pool *pgxpool.Pool, schema string) error {
	return buildIndexes(ctx, pool, schema, eventindex.Correlations)
}

// IndexErasures indexes outbox messages and operations by tenant, so that an erasure or a deletion does not read those
// of other tenants. A new store has these indexes; an upgrade leaves them out if the tables are large. They are built
// like those of [IndexEvents].
func IndexErasures(ctx context.Context, pool *pgxpool.Pool, schema string) error {
	return buildIndexes(ctx, pool, schema, eventindex.Erasures)
}

func buildIndexes(ctx context.Context, pool *pgxpool.Pool, schema string, indexes eventindex.Set) error {
	schema, err := session.SchemaName(schema)
	if err != nil {
		return err
	}
	if err := session.CheckPool(ctx, pool); err != nil {
		return err
	}
	err = pgsql.WithConn(ctx, pool.Config(), func(conn *pgx.Conn) error {
		if _, pooler, err := session.Inspect(ctx, conn); err != nil {
			return err
		} else if pooler {
			return errors.New("the connection goes through a pooler: connect directly")
		}
		return eventindex.Build(ctx, conn, schema, indexes)
	})
	switch {
	case pgsql.IsMissing(err):
		return &SchemaError{Schema: schema, Want: inventory.Version}
	case pgsql.Is(err, pgsql.InsufficientPrivilege):
		return fmt.Errorf("postgres: index events: %w: connect as the role that runs migrations", err)
	case err != nil:
		return fmt.Errorf("postgres: index events: %w", err)
	}
	return nil
}
