package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/govalues/decimal"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// schema holds the inbox's checkpoints and the notifier's own tables.
const schema = "notifier"

// largeAmount is the smallest amount that gets a notice.
var largeAmount = decimal.MustParse("900")

// notifier records large postings. It needs only the broker and its own database.
type notifier struct {
	pool  *pgxpool.Pool
	app   *daybook.App
	inbox *inbox.Inbox
}

func newNotifier(ctx context.Context, pool *pgxpool.Pool, subscriber message.Subscriber) (*notifier, error) {
	n := &notifier{pool: pool, app: daybook.New(pool, daybook.Config{Schema: schema})}
	n.inbox = n.app.Inbox(subscriber, inbox.Config{Name: "notices", Topic: topic}, n.handlePosting)
	if err := n.app.Migrate(ctx); err != nil {
		return nil, err
	}
	_, err := pool.Exec(ctx, tablesSQL)
	return n, err
}

const tablesSQL = `
CREATE TABLE IF NOT EXISTS notifier.notices (
  entry text, account text, amount numeric NOT NULL, what text NOT NULL, seen timestamptz NOT NULL DEFAULT now(),
  PRIMARY KEY (entry, account));
CREATE TABLE IF NOT EXISTS notifier.seen (account text PRIMARY KEY, postings bigint NOT NULL)`

// handlePosting counts a posting, and records a notice if it is large. It runs in the transaction that advances the
// inbox's checkpoint, so a redelivered posting counts once. An error blocks only the postings of the same account.
func (n *notifier) handlePosting(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	var p Posting
	if err := json.Unmarshal(m.Data, &p); err != nil {
		return err
	}
	if _, err := tx.Exec(ctx, `INSERT INTO notifier.seen AS s VALUES ($1, 1)
		ON CONFLICT (account) DO UPDATE SET postings = s.postings + 1`, p.Account); err != nil {
		return err
	}
	amount, err := decimal.Parse(p.Amount)
	if err != nil || amount.Less(largeAmount) {
		return err
	}
	_, err = tx.Exec(ctx, "INSERT INTO notifier.notices (entry, account, amount, what) VALUES ($1, $2, $3, $4)", p.Entry, p.Account, p.Amount, p.What)
	return err
}

// waitSubscribed waits until the inbox has subscribed.
func (n *notifier) waitSubscribed(ctx context.Context) error {
	return pollUntil(ctx, func() (bool, error) { return n.inbox.Lag().Subscribed, nil })
}

// countPostings returns the number of postings processed in all runs.
func (n *notifier) countPostings(ctx context.Context) (postings int, err error) {
	err = n.pool.QueryRow(ctx, "SELECT coalesce(sum(postings), 0) FROM notifier.seen").Scan(&postings)
	return postings, err
}

// printNotices waits until the given number of postings has been processed. It then prints the notices of one run and
// the health of the inbox.
func (n *notifier) printNotices(ctx context.Context, runID string, postings int, out io.Writer) error {
	err := pollUntil(ctx, func() (bool, error) {
		seen, err := n.countPostings(ctx)
		return seen >= postings, err
	})
	if err != nil {
		return err
	}
	rows, err := n.pool.Query(ctx, "SELECT account, amount::text, what FROM notifier.notices WHERE starts_with(entry, $1) ORDER BY entry, account", runID)
	if err != nil {
		return err
	}
	var account, amount, description string
	if _, err := pgx.ForEachRow(rows, []any{&account, &amount, &description}, func() error {
		_, err := fmt.Fprintf(out, "%s %s: %s\n", account, amount, description)
		return err
	}); err != nil {
		return err
	}
	lag, health := n.inbox.Lag(), n.inbox.Health(ctx)
	_, err = fmt.Fprintf(out, "%s: ready %t, %d gaps, in time %t\n", health.State, health.Ready, len(lag.Gaps), lag.Delay < time.Minute)
	return err
}

// pollUntil calls condition until it returns true or an error, or ctx ends.
func pollUntil(ctx context.Context, condition func() (bool, error)) error {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		if done, err := condition(); err != nil || done {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
