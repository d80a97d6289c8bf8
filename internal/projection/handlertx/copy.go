package handlertx

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// maxInsertBytes bounds the values that [insertRows] sends in one round trip.
const maxInsertBytes = 1 << 20

// copyRows is CopyFrom that also works under row-level security, where PostgreSQL refuses COPY.
func copyRows(ctx context.Context, tx pgx.Tx, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error) {
	var restricted bool
	if err := tx.QueryRow(ctx, "SELECT row_security_active($1::text)", table.Sanitize()).Scan(&restricted); err != nil {
		return 0, err
	}
	if !restricted {
		return tx.CopyFrom(ctx, table, columns, rows)
	}
	return insertRows(ctx, tx.Conn(), insertSQL(table, columns), rows)
}

// insertSQL inserts one row. Like COPY, it accepts a value for an identity column.
func insertSQL(table pgx.Identifier, columns []string) string {
	names := make([]string, len(columns))
	values := make([]string, len(columns))
	for i, column := range columns {
		names[i] = pgsql.Quote(column)
		values[i] = fmt.Sprintf("$%d", i+1)
	}
	return fmt.Sprintf("INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE VALUES (%s)", table.Sanitize(), strings.Join(names, ", "), strings.Join(values, ", "))
}

// insertRows runs sql for each row. It encodes a row at once, as COPY does, because the source may reuse its memory.
func insertRows(ctx context.Context, conn *pgx.Conn, sql string, rows pgx.CopyFromSource) (inserted int64, _ error) {
	statement, err := conn.PgConn().Prepare(ctx, "", sql, nil)
	if err != nil {
		return 0, err
	}
	var encoder pgx.ExtendedQueryBuilder
	for more := rows.Next(); more; {
		batch := &pgconn.Batch{}
		for queued, size := 0, 0; more && queued < maxQueued && size < maxInsertBytes; more = rows.Next() {
			values, err := rows.Values()
			if err == nil {
				err = encoder.Build(conn.TypeMap(), statement, values)
			}
			if err != nil {
				return inserted, err
			}
			batch.ExecPrepared("", encoder.ParamValues, encoder.ParamFormats, nil)
			queued++
			for _, value := range encoder.ParamValues {
				size += len(value)
			}
		}
		results, err := conn.PgConn().ExecBatch(ctx, batch).ReadAll()
		if err != nil {
			return inserted, err
		}
		for _, result := range results {
			inserted += result.CommandTag.RowsAffected()
		}
	}
	return inserted, rows.Err()
}
