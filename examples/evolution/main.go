// Evolution stores events, shows that an undeclared field rename is refused, declares the rename, rebuilds a view and
// erases a customer's personal data.
//
//	DAYBOOK_DATABASE_URL=$(go run ./cmd/dev url) go run ./examples/evolution
//
// Each run creates its own schemas and keyset, and removes them at the end.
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
	"path/filepath"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/projection/admin"
)

func main() {
	if err := start(); err != nil {
		fmt.Fprintln(os.Stderr, "evolution:", err)
		os.Exit(1)
	}
}

func start() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	slog.SetLogLoggerLevel(slog.LevelWarn)
	url := os.Getenv("DAYBOOK_DATABASE_URL")
	if url == "" {
		return errors.New("set DAYBOOK_DATABASE_URL to a PostgreSQL URL; in a clone of Daybook: export DAYBOOK_DATABASE_URL=$(go run ./cmd/dev url)")
	}
	pool, err := connect(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	return run(ctx, pool, os.Stdout)
}

// connect returns a pool that works on a direct connection and behind a pooler such as PgBouncer.
func connect(ctx context.Context, url string) (*pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	if _, err := postgres.DetectPooler(ctx, config); err != nil {
		return nil, err
	}
	return pgxpool.NewWithConfig(ctx, config)
}

// demo runs three successive releases of an application on one store.
type demo struct {
	pool *pgxpool.Pool
	cfg  daybook.Config
	out  io.Writer
}

func run(ctx context.Context, pool *pgxpool.Pool, out io.Writer) (err error) {
	schema := fmt.Sprintf("evolution_%x", rand.Uint64())
	keyset := filepath.Join(os.TempDir(), schema+".json") // in production, a secret with a backup
	if err := privacy.AddLocalKey(keyset); err != nil {
		return err
	}
	defer func() {
		_, dropErr := pool.Exec(context.WithoutCancel(ctx), "DROP SCHEMA IF EXISTS "+schema+", "+schema+"_views CASCADE")
		err = errors.Join(err, dropErr, os.Remove(keyset))
	}()
	d := demo{pool, daybook.Config{Schema: schema, Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}}, out}
	for _, release := range []func(context.Context, *daybook.App) error{d.storeV1, d.renameUnsafely, d.upcastAndForget} {
		if err := release(ctx, daybook.New(pool, d.cfg)); err != nil {
			return err
		}
	}
	return nil
}

func (d demo) storeV1(ctx context.Context, app *daybook.App) error {
	fines := register(app, d.cfg.Schema, original)
	if err := app.Migrate(ctx); err != nil {
		return err
	}
	return app.Run(ctx, func(ctx context.Context) error {
		for id, paid := range map[string]PaidV1{"1": {"c1", "ada@example.com", 3500}, "2": {"c2", "bob@example.com", 1200}} {
			if _, err := fines.Handle(ctx, id, func(int64) ([]PaidV1, error) { return []PaidV1{paid}, nil }); err != nil {
				return err
			}
		}
		return d.show(ctx, app, "1. Store version 1")
	})
}

func (d demo) renameUnsafely(ctx context.Context, app *daybook.App) error {
	register(app, d.cfg.Schema, undeclared)
	err := app.Run(ctx, func(context.Context) error { return errors.New("the undeclared rename was not refused") })
	if !errors.Is(err, daybook.ErrIncompatibleChange) {
		return err
	}
	fmt.Fprintf(d.out, "2. Rename Amount to Sum\n%v\n\n", err)
	return nil
}

func (d demo) upcastAndForget(ctx context.Context, app *daybook.App) error {
	register(app, d.cfg.Schema, declared)
	return app.Run(ctx, func(ctx context.Context) error {
		if err := admin.New(d.pool, d.cfg.Schema).Rebuild(ctx, "payments"); err != nil {
			return err
		}
		if err := d.show(ctx, app, "3. Declare the rename and rebuild the view"); err != nil {
			return err
		}
		if _, err := app.Forget(ctx, "c1", "support", "erasure request"); err != nil {
			return err
		}
		return d.show(ctx, app, "4. Forget customer c1")
	})
}

// show prints the view once the App has finished its work, including rebuilds.
func (d demo) show(ctx context.Context, app *daybook.App, step string) error {
	if err := app.WaitIdle(ctx); err != nil {
		return err
	}
	var total int64
	var emails string
	sql := "SELECT sum(cents), string_agg(email, ', ' ORDER BY key) FROM " + d.cfg.Schema + "_views.payments"
	if err := d.pool.QueryRow(ctx, sql).Scan(&total, &emails); err != nil {
		return err
	}
	fmt.Fprintf(d.out, "%s\ntotal %d, paid by %s\n\n", step, total, emails)
	return nil
}
