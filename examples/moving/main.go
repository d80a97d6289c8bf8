// Moving is a shop with ordinary tables that moves into Daybook while it serves requests, and can go back.
//
//	go run ./examples/moving setup
//	go run ./examples/moving serve 127.0.0.1:8080
//	go run ./examples/moving phase both
//	go run ./examples/moving backfill
//	go run ./examples/moving compare
//	go run ./examples/moving phase commands
//	go run ./examples/moving phase back
package main

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/examples/shared/database"
)

//go:embed schema.sql
var schema string

type shop struct {
	db        *sql.DB // the old code's handle on pool
	pool      *pgxpool.Pool
	app       *daybook.App
	customers *aggregate.Repository[Customer, any]
	out       io.Writer
}

func newShop(pool *pgxpool.Pool, cfg daybook.Config, out io.Writer) *shop {
	app := daybook.New(pool, cfg)
	customers := daybook.Aggregate(app, CustomerType)
	daybook.Command(app, "customer.sign-up", customers, SignUp.Decide)
	daybook.Command(app, "customer.change-email", customers, ChangeEmail.Decide)
	daybook.Command(app, "customer.add-credit", customers, AddCredit.Decide)
	app.Project(Customers, oldTable)
	return &shop{stdlib.OpenDBFromPool(pool), pool, app, customers, out}
}

func (s *shop) close() {
	s.app.Close()
	s.db.Close()
}

func (s *shop) run(ctx context.Context, args ...string) error {
	switch {
	case len(args) == 1 && args[0] == "setup":
		if _, err := s.db.ExecContext(ctx, schema); err != nil {
			return err
		}
		return s.app.Migrate(ctx)
	case len(args) == 2 && args[0] == "serve":
		handler, err := s.routes()
		if err != nil {
			return err
		}
		return s.app.Run(ctx, daybook.Serve(&http.Server{
			Addr: args[1], Handler: handler, ReadTimeout: 10 * time.Second,
			BaseContext: func(l net.Listener) context.Context {
				fmt.Fprintf(s.out, "serving http://%s\n", l.Addr())
				return context.WithoutCancel(ctx)
			},
		}))
	case len(args) == 2 && args[0] == "phase":
		return s.switchTo(ctx, phase(args[1]))
	case len(args) == 1 && args[0] == "backfill":
		return s.backfill(ctx)
	case len(args) == 1 && args[0] == "compare":
		return s.compare(ctx)
	}
	return errors.New("use one of: setup, serve HOST:PORT, phase both|commands|back, backfill, compare")
}

func main() {
	if err := start(daybook.Config{}, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "moving:", err)
		os.Exit(1)
	}
}

func start(cfg daybook.Config, args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	url, err := database.Find(ctx, os.Stderr)
	if err != nil {
		return err
	}
	pool, err := database.Connect(ctx, url, nil)
	if err != nil {
		return err
	}
	defer pool.Close()
	s := newShop(pool, cfg, os.Stdout)
	defer s.close()
	return s.run(ctx, args...)
}
