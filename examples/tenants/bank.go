package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/projection"
)

func run(ctx context.Context, east, west *pgxpool.Pool, out io.Writer) error {
	// region shards
	shards := daybook.NewShards(map[string]*pgxpool.Pool{"east": east, "west": west}, daybook.Config{}, register)
	defer shards.Close()
	if err := shards.Migrate(ctx); err != nil {
		return err
	}
	if err := errors.Join(shards.Add(ctx, "acme", "east"), shards.Add(ctx, "globex", "west")); err != nil {
		return err
	}
	return shards.Run(ctx, func(ctx context.Context) error { return work(ctx, shards, out) })
	// endregion
}

func work(ctx context.Context, shards *daybook.Shards, out io.Writer) error {
	show := func(tenant string, cents int64) error {
		result, err := post(daybook.WithTenant(ctx, tenant), shards, cents)
		if errors.Is(err, ErrFunds) {
			result = ErrFunds.Error()
		} else if err != nil {
			return err
		}
		_, err = fmt.Fprintf(out, "%s posts %d to account 42: %s\n", tenant, cents, result)
		return err
	}
	if err := errors.Join(show("acme", 500), show("globex", 20)); err != nil {
		return err
	}
	fmt.Fprintln(out, "globex moves to the shard of acme")
	if err := shards.Move(ctx, "globex", "east"); err != nil {
		return err
	}
	return errors.Join(show("globex", -500), show("globex", -5), show("acme", -500))
}

// post changes account 42 of the tenant of ctx, and describes the result.
func post(ctx context.Context, shards *daybook.Shards, cents int64) (string, error) {
	// region request
	app, pool, err := shards.For(ctx)
	if err != nil {
		return "", err
	}
	reply, err := app.Send(ctx, "42", Post{cents})
	if err != nil {
		return "", err
	}
	balance, err := Balances.Get(ctx, pool, "42", projection.AtLeast(reply.Token), projection.Within(30*time.Second))
	// endregion
	return fmt.Sprintf("balance %d on shard %s", balance, app.Shard()), err
}
