package inbox_test

import (
	"context"
	"fmt"
	"strconv"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// This inbox reserves stock for the orders that another service publishes.
func ExampleNew() {
	pool, err := pgxpool.New(context.Background(), "postgres://stock@127.0.0.1/stock") // connects on first use
	if err != nil {
		panic(err)
	}
	defer pool.Close()
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	reserve := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		_, err := tx.Exec(ctx, "INSERT INTO reservations (order_id, request) VALUES ($1, $2)", m.PartitionKey, m.Data)
		return err
	}
	in, err := inbox.New(pool, broker, inbox.Config{Name: "stock", Topic: "orders"}, reserve)
	if err != nil {
		panic(err)
	}
	health := in.Health(context.Background())
	fmt.Println(health.Component, "is", health.State)
	// Output: inbox stock v1 of orders is not running
}

// Each message carries the complete state of an article, and its version in a header.
func ExampleNew_latest() {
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

// New reports all configuration mistakes together.
func ExampleConfig() {
	_, err := inbox.New(nil, nil, inbox.Config{Topic: "orders", Partitions: 5000}, nil)
	fmt.Println(err)
	// Output:
	// inbox: new: Config.Name: "": want 1 to 200 bytes without control characters
	// inbox: new: Config.Partitions: 5000: must match the publishing store, 1 to 4096, or 0 for 64
	// inbox: new: pool is nil: pass the pool of the inbox's own database
	// inbox: new: subscriber is nil: pass a Watermill subscriber
	// inbox: new: handler is nil: pass the function that processes messages
}

// With the checkpoint at position 20, Judge drops a duplicate, applies the next message and holds an early one.
func ExampleJudge() {
	at := eventstore.PositionAt
	applied := inbox.Known{Applied: at(20)}
	fmt.Println(inbox.Judge(inbox.Arrival{Previous: at(10), Position: at(20)}, applied))
	fmt.Println(inbox.Judge(inbox.Arrival{Previous: at(20), Position: at(30)}, applied))
	fmt.Println(inbox.Judge(inbox.Arrival{Previous: at(30), Position: at(40)}, applied))
	// Output:
	// drop
	// apply
	// early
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
