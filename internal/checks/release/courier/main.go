// Command courier is the App of the tests of queued commands, which build it against each release since b12a9cb and the
// working tree. It may use only the API of b12a9cb. DAYBOOK_DATABASE_URL names its database.
//
//	courier migrate  install or upgrade the schema
//	courier tenants  add the tenants
//	courier [FLAGS]  run until standard input ends
//
// Each line of standard input is "TENANT KIND TARGET N". It enqueues a command, or starts a saga if KIND is "parcel".
// The process answers with the ID of the operation.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/checks/release/provider"
)

type courier struct {
	provider provider.Provider
	app      *daybook.App
	parcels  *aggregate.Repository[int, any]
}

func main() {
	var cfg daybook.Config
	name := flag.String("name", "", "the name under which the provider records this process")
	flag.IntVar(&cfg.Commands.Workers, "workers", 0, "Config.Commands.Workers")
	flag.Parse()
	cfg.Tenants = true
	cfg.Accept = append(cfg.Accept, "tenant-sql-converted")
	cfg.MaxConns = 6
	cfg.Commands.Timeout = time.Hour // the test ends the calls that hang
	cfg.Commands.RetryFor = time.Hour

	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	pool := must(pgxpool.New(ctx, os.Getenv("DAYBOOK_DATABASE_URL")))
	defer pool.Close()
	c := &courier{provider: provider.Provider{Pool: pool, Process: *name}, app: daybook.New(pool, cfg)}
	defer c.app.Close()
	c.register()
	switch flag.Arg(0) {
	case "migrate":
		check(c.app.Migrate(ctx))
		must(pool.Exec(ctx, provider.Tables))
	case "tenants":
		check(errors.Join(c.app.Tenants().Add(ctx, "acme"), c.app.Tenants().Add(ctx, "globex")))
	default:
		check(c.app.Run(ctx, c.serve))
	}
}

func (c *courier) serve(ctx context.Context) error {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var tenant, kind string
		var m mail
		must(fmt.Sscan(lines.Text(), &tenant, &kind, &m.Target, &m.N))
		ctx := daybook.WithTenant(ctx, tenant)
		if kind == "parcel" {
			must(c.parcels.Handle(ctx, m.Target, func(int) ([]any, error) { return []any{posted{}}, nil }))
			fmt.Println("none")
			continue
		}
		command := map[string]any{"mail": m, "bulk": bulk(m)}[kind]
		fmt.Println(must(c.app.Enqueue(ctx, "", command)))
	}
	return nil
}

// check panics, so that the test's output shows the failing line.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
