// Tenants runs two tenants with the same account ID on two shards, and then moves one to the shard of the other.
//
//	DAYBOOK_DATABASE_URL=$(go run ./cmd/dev url) go run ./examples/tenants
//
// The shards are two temporary databases on the server of DAYBOOK_DATABASE_URL.
// In production, each shard has its own server.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/signal"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/examples/shared/database"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	slog.SetLogLoggerLevel(slog.LevelWarn)
	url, err := database.Find(ctx, os.Stderr)
	if err == nil {
		err = runOn(ctx, url, os.Stdout)
	}
	if stop(); err != nil {
		fmt.Fprintln(os.Stderr, "tenants:", err)
		os.Exit(1)
	}
}

func runOn(ctx context.Context, url string, out io.Writer) (err error) {
	server, err := database.Connect(ctx, url, nil)
	if err != nil {
		return err
	}
	defer server.Close()
	var pools [2]*pgxpool.Pool
	for i := range pools {
		name := fmt.Sprintf("tenants_%x", rand.Uint64())
		if _, err := server.Exec(ctx, "CREATE DATABASE "+name); err != nil {
			return fmt.Errorf("create a shard's database, which needs a role with CREATEDB: %w", err)
		}
		defer func() {
			_, dropErr := server.Exec(context.WithoutCancel(ctx), "DROP DATABASE "+name+" WITH (FORCE)")
			if dropErr != nil { // only a superuser may force autovacuum out, but it yields to a plain drop
				_, dropErr = server.Exec(context.WithoutCancel(ctx), "DROP DATABASE "+name)
			}
			err = errors.Join(err, dropErr)
		}()
		if pools[i], err = database.Connect(ctx, url, func(c *pgxpool.Config) { c.ConnConfig.Database = name }); err != nil {
			return err
		}
		defer pools[i].Close()
	}
	return run(ctx, pools[0], pools[1], out)
}
