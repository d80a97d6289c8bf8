package inbox_test

import (
	"context"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// Each message carries the complete state of an article, and its version in a header.
func ExampleConfig_latest() {
	cfg := inbox.Config{
		Name: "articles", Topic: "articles", Mode: inbox.Latest,
		Latest: func(m inbox.Message) (string, int64, error) {
			version, err := strconv.ParseInt(m.Metadata.Headers["article-version"], 10, 64)
			return m.PartitionKey, version, err
		},
	}
	var m inbox.Message
	m.PartitionKey, m.Metadata.Headers = "article-7", map[string]string{"article-version": "12"}
	fmt.Println(cfg.Latest(m))
	// Output: article-7 12 <nil>
}

// After the broker's queues were purged, an operator skips the missing messages of one inbox. The tables of a second
// inbox were reloaded from an export, so Rebase moves it to the export's position.
func ExampleAcceptGap() {
	operate := func(ctx context.Context, pool *pgxpool.Pool) error {
		by := inbox.By{Actor: "ops", Reason: "the queue was purged"}
		from, upTo, err := inbox.AcceptGap(ctx, pool, inbox.Ref{Name: "stock"}, 7, by)
		if err != nil {
			return err
		}
		fmt.Println("skipped the messages after", from, "up to", upTo)
		return inbox.Rebase(ctx, pool, inbox.Ref{Name: "articles"}, inbox.Base{
			Partition: inbox.AllPartitions, Position: eventstore.PositionAt(81_220),
		}, by)
	}
	_ = operate
}
