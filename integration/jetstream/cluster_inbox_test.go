package jetstream

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// nodeVariable holds the nodeConfig of a child process as JSON.
const nodeVariable = "DAYBOOK_INTEGRATION_NODE"

type nodeConfig struct {
	Name, Dir, Cluster string
	Port, ClusterPort  int
	Routes             []*url.URL
}

// inChild starts a node that is stopped with SIGKILL, so that it cannot hand over its leadership.
func inChild(t *testing.T, o *server.Options) (stop func(), _ error) {
	text, err := json.Marshal(nodeConfig{o.ServerName, o.StoreDir, o.Cluster.Name, o.Port, o.Cluster.Port, o.Routes})
	if err != nil {
		return nil, err
	}
	p := livetest.Spawn(t, livetest.Child{Env: []string{nodeVariable + "=" + string(text)}, Input: func(io.WriteCloser) {}})
	p.WaitForLine("ready")
	return func() { p.Kill(); p.Wait() }, nil
}

// runNode runs a node until the test's process ends, if inChild started this process.
func runNode() {
	text := os.Getenv(nodeVariable)
	if text == "" {
		return
	}
	var c nodeConfig
	err := json.Unmarshal([]byte(text), &c)
	if err == nil {
		_, err = start(&server.Options{ServerName: c.Name, StoreDir: c.Dir, Port: c.Port, Routes: c.Routes,
			Cluster: server.ClusterOpts{Name: c.Cluster, Host: "127.0.0.1", Port: c.ClusterPort}})
	}
	if err != nil {
		panic(err)
	}
	fmt.Println("ready")
	_, _ = io.Copy(io.Discard, os.Stdin)
	os.Exit(0)
}

// uniteLeaders makes the stream's leader the leader of a consumer too. Both must have three replicas.
func (c *cluster) uniteLeaders(durable string) {
	conn, err := nats.Connect("nats://" + c.address)
	livetest.Check(c.t, err)
	defer conn.Close()
	js, err := conn.JetStream()
	livetest.Check(c.t, err)
	c.eventually("one node leads the stream and the consumer", func() error {
		stream, err := js.StreamInfo(brokertest.Topic)
		if err != nil {
			return err
		}
		consumer, err := js.ConsumerInfo(brokertest.Topic, durable)
		switch {
		case err != nil:
			return err
		case stream.Config.Replicas != 3 || consumer.Cluster == nil || len(consumer.Cluster.Replicas) != 2:
			return fmt.Errorf("got the stream on %+v and the consumer on %+v, want three replicas", stream.Cluster, consumer.Cluster)
		case consumer.Cluster.Leader == stream.Cluster.Leader:
			return nil
		}
		_, err = conn.Request(fmt.Sprintf(server.JSApiConsumerLeaderStepDownT, brokertest.Topic, durable),
			fmt.Appendf(nil, `{"placement": {"preferred": %q}}`, stream.Cluster.Leader), 5*time.Second)
		return fmt.Errorf("%s leads the consumer; asking it to step down: %v", consumer.Cluster.Leader, err)
	})
}

// Two default Apps share only the broker, so the inbox cannot fill a gap from the outbox.
func TestInboxEndsExactAfterClusterLeaderIsKilled(t *testing.T) {
	type counted struct{ Number int }
	type count struct{}
	t.Parallel()
	c, shopDB, stockDB := newCluster(t, inChild), postgrestest.New(t), postgrestest.New(t)
	cfg := daybook.Config{Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))}
	shop, stock := daybook.New(shopDB, cfg), daybook.New(stockDB, cfg)
	events := eventstore.NewCatalog(eventstore.TypeOf[counted]("counter.counted"))
	counters := daybook.Aggregate(shop, aggregate.Define("counter", func(_ int, e counted) int { return e.Number }, events))
	daybook.Command(shop, "counter.count", counters, func(_ count, n int) ([]counted, error) { return []counted{{n + 1}}, nil })
	shop.Publish(brokertest.Topic, defaults.Broker(t, c.address))
	livetest.Exec(t, stockDB, "CREATE TABLE noted (n bigint GENERATED ALWAYS AS IDENTITY, key text, number int)")
	stock.Inbox(defaults.Broker(t, c.address), inbox.Config{Name: "stock", Topic: brokertest.Topic}, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		e, err := events.Decode(eventstore.RecordedEvent{EventData: m.EventData})
		if err == nil {
			_, err = tx.Exec(ctx, "INSERT INTO noted (key, number) VALUES ($1, $2)", m.PartitionKey, e.(counted).Number)
		}
		return err
	})
	for _, app := range []*daybook.App{shop, stock} {
		t.Cleanup(app.Close)
		livetest.Check(t, app.Migrate(t.Context()))
		livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	}
	stopWriter := livetest.Start(t, func(ctx context.Context) (err error) {
		for i := 0; i < 50_000 && err == nil && backoff.Sleep(ctx, 10*time.Millisecond); i++ {
			_, err = shop.Send(context.WithoutCancel(ctx), strconv.Itoa(i%40), count{})
		}
		return err
	})
	sent := func() int { return livetest.QueryValue[int](t, shopDB, "SELECT count(*) FROM daybook.events") }
	await := func(description string, more int) {
		livetest.Until(t, stockDB, description, "SELECT count(*) >= $1 FROM noted", sent()+more)
	}

	await("the first messages are applied", 1)
	c.uniteLeaders("stock")
	await("messages flow", 100)
	livetest.Check(t, c.Restart())
	await("messages flow without the leader", 100)
	stopWriter()
	await("all messages are applied", 0)

	// A duplicate can arrive until the broker has every acknowledgement.
	conn, err := nats.Connect("nats://" + c.address)
	livetest.Check(t, err)
	defer conn.Close()
	js, err := conn.JetStream()
	livetest.Check(t, err)
	livetest.Eventually(t, "all deliveries are acknowledged, and both Apps are ready", func() bool {
		info, err := js.ConsumerInfo(brokertest.Topic, "stock")
		return err == nil && info.NumPending == 0 && info.NumAckPending == 0 && shop.Health(t.Context()).Ready && stock.Health(t.Context()).Ready
	})
	var applied, misplaced int
	livetest.Check(t, stockDB.QueryRow(t.Context(), `SELECT count(*), count(*) FILTER (WHERE number IS DISTINCT FROM nth)
		FROM (SELECT number, row_number() OVER (PARTITION BY key ORDER BY n) AS nth FROM noted) x`).Scan(&applied, &misplaced))
	if applied != sent() || misplaced > 0 {
		t.Errorf("the inbox applied %d messages, %d of them out of order; want %d in order", applied, misplaced, sent())
	}
}
