// Command grocer is the App of the tests of search, state views, history files, flows and optional steps, which build it against
// each release since ee8c4b46 and the working tree. It may use only the API of ee8c4b46. DAYBOOK_DATABASE_URL names its
// database, and DAYBOOK_KEYSET_FILE its keys.
//
//	grocer migrate  install or upgrade the schema
//	grocer [FLAGS]  run until standard input ends
//
// Each line of standard input is a JSON array of strings: a request of [grocer.answer] and its arguments. The process
// answers each with a quoted string.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/checks/release/provider"
	"github.com/daybook-go/daybook/projection"
)

type grocer struct {
	provider provider.Provider
	pool     *pgxpool.Pool
	app      *daybook.App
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
	g := &grocer{provider: provider.Provider{Pool: pool, Process: *name}, pool: pool, app: daybook.New(pool, cfg)}
	defer g.app.Close()
	g.registerArticles()
	g.registerBaskets()
	g.registerPayouts()
	if flag.Arg(0) == "migrate" {
		check(g.app.Migrate(ctx))
		must(pool.Exec(ctx, provider.Tables))
		return
	}
	check(g.app.Run(ctx, g.serve))
}

func (g *grocer) serve(ctx context.Context) error {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var words []string
		check(json.Unmarshal(lines.Bytes(), &words))
		fmt.Printf("%q\n", g.answer(ctx, words[0], words[1:]))
	}
	return nil
}

// answer executes a request. The answer to a command is its token.
func (g *grocer) answer(ctx context.Context, request string, args []string) string {
	send := func(command any) string { return must(g.app.Send(ctx, args[0], command)).Token.String() }
	switch request {
	case "label": // ARTICLE NAME TIME
		return send(label{args[1], must(time.Parse(time.RFC3339Nano, args[2]))})
	case "count": // ARTICLE CHANGE
		return send(count{must(strconv.Atoi(args[1]))})
	case "delete": // ARTICLE
		must(g.app.DeleteStream(ctx, articleType.Stream(args[0]), "test", "no longer sold"))
		return ""
	case "find": // VIEW TEXT CURSOR TOKEN
		query := projection.Query{Search: args[1], After: args[2], Limit: 2}
		return g.find(ctx, args[0], query, must(eventstore.ParseToken(args[3])))
	case "export": // DIRECTORY
		return strconv.Itoa(must(g.app.ExportHistory(ctx, args[0], 1)))
	case "place": // ORDER ARTICLES
		return send(place{strings.Fields(args[1])})
	case "approve", "withdraw", "rate", "settle": // ORDER
		return send(respond{request})
	case "progress": // ORDER
		return g.progress(ctx, args[0])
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
