package postingtest

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
)

const (
	urlVariable  = "DAYBOOK_POSTING_URL"
	nodeVariable = "DAYBOOK_POSTING_NODE"

	accounts = 14
	callers  = 8
	// maxEntries limits the entries of one node. Its number times this is the number of its first entry.
	maxEntries = 10_000_000
)

// A node prints one of these words and an entry's number before and after each call.
const (
	sending = "sending"
	stored  = "stored"
	failed  = "failed"
)

// posted records the balance on which it was decided, so that an audit can find a decision on a stale state.
type posted struct {
	Entry         uint64
	Cents, Before int64
}

var (
	events  = eventstore.NewCatalog(eventstore.TypeOf[posted]("account.posted"))
	account = aggregate.Define("account", func(balance int64, e posted) int64 { return balance + e.Cents }, events)
)

type leg struct {
	account int
	cents   int64
}

type post struct{ Entry uint64 }

// legs returns the legs of the entry, which follow from its number.
func (p post) legs() []leg {
	random := rand.New(rand.NewPCG(p.Entry, 0))
	chosen := random.Perm(accounts)[:[]int{2, 2, 2, 4, 9, 13}[random.IntN(6)]]
	legs := []leg{{account: chosen[0]}}
	for _, n := range chosen[1:] {
		cents := 1 + random.Int64N(1000)
		legs[0].cents -= cents
		legs = append(legs, leg{n, cents})
	}
	return legs
}

func (p post) send(ctx context.Context, app *daybook.App) (bus.Reply, error) {
	key := strconv.FormatUint(p.Entry, 10)
	return app.Send(ctx, key, p, bus.WithKey(key))
}

func newApp(pool *pgxpool.Pool) *daybook.App {
	app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))})
	repository := daybook.Aggregate(app, account)
	daybook.Handle(app, "journal.post", func(ctx context.Context, _ string, p post) (bus.Reply, error) {
		receipt, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
			for _, l := range p.legs() {
				decide := func(balance int64) ([]posted, error) { return []posted{{p.Entry, l.cents, balance}}, nil }
				if err := repository.In(w, strconv.Itoa(l.account)).Decide(decide); err != nil {
					return err
				}
			}
			return nil
		})
		return bus.Reply{Token: receipt.Token}, err
	})
	return app
}

// RunChild serves as a node and exits if a [Run] has started this process. Otherwise it returns. Call it first in TestMain.
func RunChild() {
	url := os.Getenv(urlVariable)
	if url == "" {
		return
	}
	if err := serve(context.Background(), url); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(3)
	}
	os.Exit(0)
}

// serve posts entries until the standard input ends.
func serve(ctx context.Context, url string) error {
	node, err := strconv.Atoi(os.Getenv(nodeVariable))
	if err != nil {
		return err
	}
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil {
		return err
	}
	cfg.ConnConfig.RuntimeParams["application_name"] = nodeName(node)
	if _, err := postgres.AdaptToPooler(ctx, cfg); err != nil {
		return err
	}
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	app := newApp(pool)
	defer app.Close()
	if err := app.Migrate(ctx); err != nil {
		return err
	}
	var count atomic.Uint64
	var running sync.WaitGroup
	for range callers {
		running.Go(func() {
			for n := count.Add(1); n < maxEntries; n = count.Add(1) {
				p := post{uint64(node)*maxEntries + n}
				fmt.Println(sending, p.Entry)
				if _, err := p.send(ctx, app); err != nil {
					fmt.Printf("%s %d %q\n", failed, p.Entry, err)
				} else {
					fmt.Println(stored, p.Entry)
				}
			}
		})
	}
	_, err = io.Copy(io.Discard, os.Stdin)
	count.Store(maxEntries)
	running.Wait()
	return err
}

func nodeName(node int) string { return "poster " + strconv.Itoa(node) + "." }
