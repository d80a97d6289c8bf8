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

// serve posts each amount from standard input and prints the new balance. Version N of the view multiplies amounts by
// N, so a balance shows which version computed it.
func (s *service) serve(ctx context.Context, version int) {
	view := balances
	view.Version = version
	view.Folds = []projection.Fold[string, account]{projection.On(projection.ByStream, func(a account, e projection.Event[posted]) account {
		return a.evolve(posted{e.Payload.Cents * int64(version)})
	})}
	check(projection.Install(ctx, s.pool, view))
	runner := must(projection.NewRunner(s.pool, s.store.Log(), projection.Config{Lease: 2 * time.Second}, view))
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
