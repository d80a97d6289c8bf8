package sqlqueue

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// makeTables creates the tables of a topic, without a message.
func makeTables(t *testing.T, url, topic string) {
	t.Helper()
	b := defaults.Broker(t, url)
	adaptertest.Subscribe(t, b, topic)
	livetest.Check(t, b.Close())
}

func TestContract(t *testing.T) {
	url := serve(t).Address()
	pool, err := pgxpool.New(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	makeTables(t, url, "orders")
	livetest.Exec(t, pool, "ALTER TABLE watermill_orders ADD CHECK (octet_length(payload) < 100000)")
	adaptertest.Run(t, defaults, url)

	t.Run("a dropped table is created again", func(t *testing.T) {
		b := defaults.Broker(t, url)
		adaptertest.Send(t, b, "dropped")
		livetest.Exec(t, pool, "DROP TABLE watermill_dropped")
		brokertest.Refused(t, b, "dropped", brokertest.Message(1), "was dropped", b.Classify, eventstore.Environment)
		adaptertest.Send(t, b, "dropped")
	})
}

func TestContractWithWatermill(t *testing.T) {
	s := serve(t)
	adaptertest.Watermill(t, adaptertest.Server{Open: defaults, URL: s.Address()}, s.Restart)
}
