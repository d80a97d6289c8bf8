package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/projection"
)

// install installs a version of the view, and returns it with its service. Version N multiplies amounts by N, so a balance
// shows which version computed it. The fold calls before with the row that it is about to change.
func install(ctx context.Context, pool *pgxpool.Pool, version int, before func(account)) (projection.View[string, account], *service) {
	view := balances
	view.Version = version
	if version > 1 {
		view.CompatibleWith = projection.NoVersion
	}
	view.Folds = []projection.Fold[string, account]{projection.On(projection.ByStream, func(a account, e projection.Event[posted]) account {
		before(a)
		return a.evolve(posted{e.Payload.Cents * int64(version)})
	})}
	s := newService(pool, options{config: daybook.Config{Projections: projection.Config{Lease: 2 * time.Second, BatchSize: 1}}, view: view})
	s.migrate(ctx)
	return view, s
}

// crashInRebuild exits the process when version 2 of the view reaches the fourth posting of an account.
func crashInRebuild(ctx context.Context, pool *pgxpool.Pool) {
	_, s := install(ctx, pool, 2, func(a account) {
		if a.Count == 3 {
			os.Exit(0)
		}
	})
	check(s.app.Run(ctx))
	panic("the rebuild has not reached the fourth posting")
}

// serve posts each amount from standard input and prints the new balance.
func serve(ctx context.Context, pool *pgxpool.Pool, version int) {
	view, s := install(ctx, pool, version, func(account) {})
	s.run(ctx, func(ctx context.Context) {
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			token := s.record(ctx, "checking", posted{must(strconv.ParseInt(lines.Text(), 10, 64))})
			fmt.Println(must(view.Get(ctx, s.pool, "checking", projection.AtLeast(token), projection.Within(time.Minute))).Balance)
		}
	})
}
