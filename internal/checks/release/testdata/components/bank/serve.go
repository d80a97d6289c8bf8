package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/daybook-go/daybook/projection"
)

// install installs a version of the view, and returns it with its runner. Version N multiplies amounts by N, so a balance
// shows which version computed it. The fold calls before with the row that it is about to change.
func (s *service) install(ctx context.Context, version int, before func(account)) (projection.View[string, account], *projection.Runner) {
	view := balances
	view.Version = version
	view.Folds = []projection.Fold[string, account]{projection.On(projection.ByStream, func(a account, e projection.Event[posted]) account {
		before(a)
		return a.evolve(posted{e.Payload.Cents * int64(version)})
	})}
	check(projection.Install(ctx, s.pool, view))
	return view, must(projection.NewRunner(s.pool, s.store.Log(), projection.Config{Lease: 2 * time.Second, BatchSize: 1}, view))
}

// crashInRebuild exits the process when version 2 of the view reaches the fourth posting of an account.
func (s *service) crashInRebuild(ctx context.Context) {
	_, runner := s.install(ctx, 2, func(a account) {
		if a.Count == 3 {
			os.Exit(0)
		}
	})
	check(runner.Run(ctx))
	panic("the rebuild has not reached the fourth posting")
}

// serve posts each amount from standard input and prints the new balance.
func (s *service) serve(ctx context.Context, version int) {
	view, runner := s.install(ctx, version, func(account) {})
	running, stop := context.WithCancel(ctx)
	ended := make(chan error)
	go func() { ended <- runner.Run(running) }()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		token := s.record(ctx, "checking", posted{must(strconv.ParseInt(lines.Text(), 10, 64))})
		fmt.Println(must(view.Get(ctx, s.pool, "checking", projection.AtLeast(token), projection.Within(time.Minute))).Balance)
	}
	stop()
	check(<-ended)
}
