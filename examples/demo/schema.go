package main

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"
)

// resetSchema drops the first demo schema that no running demo uses, and reserves its name until conn closes.
func resetSchema(ctx context.Context, conn *pgxpool.Conn) (string, error) {
	schema := "daybook_demo"
	for next := 2; ; next++ {
		var free bool
		if err := conn.QueryRow(ctx, "SELECT pg_try_advisory_lock(hashtext($1))", "demo "+schema).Scan(&free); err != nil {
			return "", err
		}
		if free {
			_, err := conn.Exec(ctx, "DROP SCHEMA IF EXISTS "+schema+", "+viewSchema(schema)+" CASCADE")
			return schema, err
		}
		schema = fmt.Sprint("daybook_demo_", next)
	}
}

func viewSchema(schema string) string { return schema + "_views" }
