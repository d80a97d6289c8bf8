// Inbox runs two services that share only a broker. A ledger publishes the postings to its accounts. A notifier, which
// cannot read the ledger's store, records the large postings in its own database.
//
//	DAYBOOK_DATABASE_URL=$(go run ./cmd/dev url) go run ./examples/inbox
//
// DAYBOOK_DATABASE_URL names the ledger's database, and NOTIFIER_DATABASE_URL the notifier's. Without the latter, the
// notifier uses its own schema in the ledger's database.
//
// Start with notifier.go, the consumer. The publisher is in ledger.go.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

// topic carries the ledger's postings.
const topic = "ledger.postings"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := start(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "inbox:", err)
		os.Exit(1)
	}
}

func start(ctx context.Context) error {
	url := os.Getenv("DAYBOOK_DATABASE_URL")
	if url == "" {
		return errors.New("set DAYBOOK_DATABASE_URL to a PostgreSQL URL; in a clone of Daybook: export DAYBOOK_DATABASE_URL=$(go run ./cmd/dev url)")
	}
	ledgerPool, err := connect(ctx, url)
	if err != nil {
		return err
	}
	defer ledgerPool.Close()
	notifierPool, err := connect(ctx, cmp.Or(os.Getenv("NOTIFIER_DATABASE_URL"), url))
	if err != nil {
		return err
	}
	defer notifierPool.Close()
	return run(ctx, ledgerPool, notifierPool, os.Stdout)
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

// run posts the entries, and returns when the notifier has processed all of them.
func run(ctx context.Context, ledgerPool, notifierPool *pgxpool.Pool, out io.Writer) error {
	// Any Watermill broker works. This one is in memory.
	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	defer func() { _ = broker.Close() }() // closing a GoChannel cannot fail

	l, err := openLedger(ctx, ledgerPool, broker)
	if err != nil {
		return err
	}
	n, err := newNotifier(ctx, notifierPool, broker)
	if err != nil {
		return err
	}

	return n.app.Run(ctx, func(ctx context.Context) error {
		if err := n.waitSubscribed(ctx); err != nil { // a GoChannel drops messages that have no subscriber
			return err
		}
		before, err := n.countPostings(ctx)
		if err != nil {
			return err
		}
		return l.app.Run(ctx, func(ctx context.Context) error {
			runID := uuid.NewString() // prefixes the keys of this run's entries
			for i, e := range entries {
				if err := l.post(ctx, fmt.Sprint(runID, "-", i), e); err != nil {
					return err
				}
			}
			return n.printNotices(ctx, runID, before+2*len(entries), out)
		})
	})
}

// entries are the transfers that each run posts. Each has two postings.
var entries = []transfer{
	{"equity:opening", "assets:bank", "2500", "opening balance"},
	{"assets:bank", "expenses:rent", "950.00", "rent"},
	{"assets:bank", "expenses:food", "31.40", "groceries"},
	{"assets:bank", "assets:savings", "1200", "monthly savings"},
	{"assets:bank", "expenses:food", "8.60", "lunch"},
}

type transfer struct{ from, to, amount, description string }

// entryDate is the date of all entries.
var entryDate = journal.Date{Year: 2026, Month: time.January, Day: 5}
