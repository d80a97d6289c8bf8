// Command bank is the application of the upgrade test as the working tree runs it. The releases run the program in
// testdata/components, which has no App, and this is what the changelog makes of it. DAYBOOK_DATABASE_URL names its
// database.
//
//	bank migrate        install or upgrade the schema
//	bank install        the same, for a schema that a script has upgraded
//	bank begin          leave unfinished work of every kind, and print a read-your-writes token
//	bank finish TOKEN   finish that work, and print the results
//	bank serve VERSION  install and run that version of the view, and post each amount read from standard input
//	bank rebuild        exit while version 2 of the view is being built
//	bank crash          exit with queued commands in every state, and print their operations
//	bank drain          finish those commands, send them again, and print the operations and the balances
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	pool := must(pgxpool.New(ctx, os.Getenv("DAYBOOK_DATABASE_URL")))
	defer pool.Close()
	switch os.Args[1] {
	case "migrate", "install":
		s := newService(pool, options{})
		defer s.app.Close()
		s.migrate(ctx)
	case "begin":
		newService(pool, options{poison: 13}).begin(ctx)
	case "crash":
		crashWithClaims(ctx, pool)
	case "drain":
		s := newService(pool, options{})
		s.run(ctx, s.drain)
	case "rebuild":
		crashInRebuild(ctx, pool)
	case "serve":
		serve(ctx, pool, must(strconv.Atoi(os.Args[2])))
	default:
		newService(pool, options{ahead: 2 * time.Hour}).finish(ctx, must(eventstore.ParseToken(os.Args[2])))
	}
}

func (s *service) begin(ctx context.Context) {
	s.run(ctx, func(ctx context.Context) {
		s.sendKeyed(ctx)
		s.record(ctx, "savings", posted{13})
		s.record(ctx, "savings", posted{7}) // blocked by the dead letter of the previous event
		s.record(ctx, "checking", requested{From: "checking", To: "savings", Cents: 40})
		s.awaitCount(ctx, 7, "received")
		s.awaitCount(ctx, 4, "audited")
		s.awaitCount(ctx, 1, "daybook.letters WHERE state = 'parked'")
		s.awaitCount(ctx, 2, "daybook.timers")
		s.awaitCount(ctx, 2, "readmodels.balances_v1")
	})
	idle := newService(s.pool, options{}) // Run has closed the first App
	defer idle.app.Close()
	fmt.Print(idle.record(ctx, "savings", posted{5})) // neither published nor projected
}

func (s *service) finish(ctx context.Context, token eventstore.Token) {
	loaded := must(s.accounts.Load(ctx, "checking"))
	fmt.Println("loaded:", loaded.State, "from a snapshot:", replayed.Load() < int64(loaded.Version))
	fmt.Println("repeated:", s.sendKeyed(ctx))
	s.run(ctx, func(ctx context.Context) { s.finishWork(ctx, token) })
	fmt.Println("audited:", s.queryInt(ctx, "SELECT sum(cents) FROM audited"), "received:", s.queryInt(ctx, "SELECT count(*) FROM received"))
}

func (s *service) finishWork(ctx context.Context, token eventstore.Token) {
	view := func(id string, token eventstore.Token) account {
		return must(balances.Get(ctx, s.pool, id, projection.AtLeast(token), projection.Within(time.Minute)))
	}
	fmt.Println("at the token:", view("savings", token))
	letters := must(s.app.DeadLetters())
	must(letters.Redrive(ctx, deadletter.Matching(deadletter.Filter{Consumer: "audit"}), deadletter.Options{Actor: "test", Reason: "fixed"}))
	s.record(ctx, "checking", approved{})
	s.awaitCount(ctx, 0, "daybook.sagas WHERE ended_at IS NULL")
	s.awaitCount(ctx, 0, "daybook.timers")
	s.awaitCount(ctx, 9, "audited")
	for _, id := range []string{"checking", "savings"} {
		fmt.Println(id+":", view(id, s.record(ctx, id, posted{1000})), must(s.accounts.Load(ctx, id, aggregate.FromEvents())).State.Balance)
	}
	s.awaitCount(ctx, 11, "audited")
	s.awaitCount(ctx, 13, "(SELECT DISTINCT id FROM received) r")
}

// sendKeyed sends three commands, each with a different way of passing an idempotency key. It reports which of them
// were duplicates.
func (s *service) sendKeyed(ctx context.Context) [3]bool {
	return [3]bool{
		must(s.accounts.Handle(ctx, "checking", post{100}.decide, aggregate.WithIdempotencyKey("a", aggregate.ForRequest(nil)))).Repeated,
		must(s.accounts.Handle(ctx, "checking", post{200}.decide, aggregate.WithIdempotencyKey("b", aggregate.ForRequest([]byte("200"))))).Repeated,
		must(s.app.Send(ctx, "checking", post{300}, bus.WithKey("c"))).Repeated,
	}
}

func (s *service) record(ctx context.Context, id string, e event) eventstore.Token {
	return must(s.accounts.Handle(ctx, id, func(account) ([]event, error) { return []event{e}, nil })).Token
}

func (s *service) queryInt(ctx context.Context, query string) (n int64) {
	if err := s.pool.QueryRow(ctx, query).Scan(&n); err != nil {
		panic(fmt.Errorf("%s: %w", query, err))
	}
	return n
}

func (s *service) awaitCount(ctx context.Context, want int64, from string) {
	await(ctx, fmt.Sprint(want, " rows in ", from), func() bool { return s.queryInt(ctx, "SELECT count(*) FROM "+from) == want })
}

func await(ctx context.Context, what string, done func() bool) {
	for poll := time.Tick(20 * time.Millisecond); !done(); <-poll {
		if ctx.Err() != nil {
			panic("timed out waiting for: " + what)
		}
	}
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
