// Command caterer is the App of the test of children, deadlines from the state and mirrors, which builds it against each
// release since 748c820b and the working tree. It may use only the API of 748c820b. DAYBOOK_DATABASE_URL names its
// database.
//
//	caterer migrate  install or upgrade the schema
//	caterer [FLAGS]  run until standard input ends
//
// Each line of standard input is a JSON array of strings: a request of [caterer.answer] and its arguments. The process
// answers each with a quoted string.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/checks/release/provider"
	"github.com/daybook-go/daybook/projection"
)

type caterer struct {
	provider provider.Provider
	pool     *pgxpool.Pool
	app      *daybook.App
	board    *projection.Mirror
}

func main() {
	name := flag.String("name", "", "the name under which the provider records this process")
	ahead := flag.Duration("ahead", 0, "how far the clock of the sagas is ahead")
	flag.Parse()
	var cfg daybook.Config
	cfg.MaxConns = 8
	cfg.Commands.RetryFor = 24 * time.Hour
	if *ahead > 0 {
		cfg.Sagas.Clock = func() time.Time { return time.Now().Add(*ahead) }
	}

	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	pool := must(pgxpool.New(ctx, os.Getenv("DAYBOOK_DATABASE_URL")))
	defer pool.Close()
	c := &caterer{provider: provider.Provider{Pool: pool, Process: *name}, pool: pool, app: daybook.New(pool, cfg)}
	defer c.app.Close()
	c.registerParties()
	c.registerBoard()
	if flag.Arg(0) == "migrate" {
		check(c.app.Migrate(ctx))
		must(pool.Exec(ctx, provider.Tables))
		must(pool.Exec(ctx, boardTable))
		return
	}
	check(c.app.Run(ctx, c.serve))
}

func (c *caterer) serve(ctx context.Context) error {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var words []string
		check(json.Unmarshal(lines.Bytes(), &words))
		fmt.Printf("%q\n", c.answer(ctx, words[0], words[1:]))
	}
	return nil
}

// answer executes a request. The answer to a command is its token.
func (c *caterer) answer(ctx context.Context, request string, args []string) string {
	send := func(command any) string { return must(c.app.Send(ctx, args[0], command)).Token.String() }
	switch request {
	case "plan": // PARTY TIME_TO_CONFIRM
		return send(plan{time.Now().Add(must(time.ParseDuration(args[1])))})
	case "confirm": // PARTY
		return send(confirm{})
	case "cancel": // PARTY
		return send(callOff{})
	case "progress": // PARTY
		return c.progress(ctx, args[0])
	case "await-board": // TOKEN
		check(c.board.WaitFor(ctx, c.pool, must(eventstore.ParseToken(args[0]))))
		return ""
	}
	panic("unknown request " + request)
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
