// Command market is the sharded App of the test of work in flight, which builds it against each release since b93cd91c
// and the working tree. It may use only the API of b93cd91c. DAYBOOK_DATABASE_URL and MARKET_WEST_URL name the databases
// of its two shards.
//
//	market migrate  install or upgrade both shards, and add two tenants to the first
//	market [FLAGS]  run until standard input ends
//
// Each line of standard input is "TENANT KIND TARGET N". The kinds mail and letter enqueue a command. Any other kind
// records that event in the stream TARGET, or in TARGET.N for a sale. The process answers each line with a word.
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
	"github.com/daybook-go/daybook/internal/checks/release/provider"
	"github.com/daybook-go/daybook/projection"
)

type market struct {
	provider provider.Provider
	shards   *daybook.Shards
}

func main() {
	name := flag.String("name", "", "the name under which the provider records this process")
	ahead := flag.Duration("ahead", 0, "how far the clock of the sagas is ahead")
	flag.Parse()
	var cfg daybook.Config
	cfg.MaxConns = 6
	cfg.Commands.RetryFor = time.Hour
	cfg.Projections = projection.Config{Attempts: 1, MaxParked: 4, Classify: classify}
	cfg.Accept = append(cfg.Accept, "tenant-sql-converted")
	if *ahead > 0 {
		cfg.Sagas.Clock = func() time.Time { return time.Now().Add(*ahead) }
	}

	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	east := must(pgxpool.New(ctx, os.Getenv("DAYBOOK_DATABASE_URL")))
	defer east.Close()
	west := must(pgxpool.New(ctx, os.Getenv("MARKET_WEST_URL")))
	defer west.Close()
	m := &market{provider: provider.Provider{Pool: east, Process: *name}}
	m.shards = daybook.NewShards(map[string]*pgxpool.Pool{"east": east, "west": west}, cfg, m.register)
	defer m.shards.Close()
	if flag.Arg(0) == "migrate" {
		check(m.shards.Migrate(ctx))
		must(east.Exec(ctx, provider.Tables))
		check(errors.Join(m.shards.Add(ctx, "acme", "east"), m.shards.Add(ctx, "globex", "east")))
		return
	}
	check(m.shards.Run(ctx, m.serve))
}

func (m *market) serve(ctx context.Context) error {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var tenant, kind string
		var msg mail
		must(fmt.Sscan(lines.Text(), &tenant, &kind, &msg.Target, &msg.N))
		ctx := daybook.WithTenant(ctx, tenant)
		switch kind {
		case "mail":
			must(m.shards.Enqueue(ctx, "", msg))
		case "letter":
			must(m.shards.Enqueue(ctx, "", letter(msg)))
		case "sold":
			must(m.shards.Send(ctx, fmt.Sprint(msg.Target, ".", msg.N), record{kind, msg.N}))
		default:
			must(m.shards.Send(ctx, msg.Target, record{kind, msg.N}))
		}
		fmt.Println("accepted")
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
