package jetstream

import (
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/outbox/jetstream"
)

func TestContract(t *testing.T) {
	serverTLS, clientTLS := adaptertest.TLS()
	s, err := start(&server.Options{
		Port: server.RANDOM_PORT, StoreDir: t.TempDir(), MaxPayload: 100_000, Username: "app", Password: "p@ss/1", TLSConfig: serverTLS,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	adaptertest.Run(t, adaptertest.With(jetstream.New, jetstream.Config{TLS: clientTLS}), "nats://app:p%40ss%2F1@"+s.inner.Addr().String())
}

func TestSharedStreamIsUsedAndDeletedStreamIsCreated(t *testing.T) {
	s, err := Start(t.TempDir(), 0, false)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	conn, err := nats.Connect(s.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	js, err := conn.JetStream()
	if err != nil {
		t.Fatal(err)
	}
	_, err = js.AddStream(&nats.StreamConfig{Name: "SHOP", Subjects: []string{"shop.>"}})
	if err != nil {
		t.Fatal(err)
	}
	b := defaults.Broker(t, s.URL())
	defer b.Close()
	stock := b.Durable("stock")
	orders, items := adaptertest.Subscribe(t, stock, "shop.orders"), adaptertest.Subscribe(t, stock, "shop.items")
	adaptertest.Expect(t, orders, adaptertest.Send(t, b, "shop.orders")).Ack()
	adaptertest.Expect(t, items, adaptertest.Send(t, b, "shop.items")).Ack()

	if err := js.DeleteStream("SHOP"); err != nil {
		t.Fatal(err)
	}
	msg := adaptertest.Send(t, b, "shop.orders")
	adaptertest.Expect(t, orders, msg).Ack()
}

func TestContractWithWatermill(t *testing.T) {
	s := brokertest.Serve(t, ready)
	adaptertest.Watermill(t, adaptertest.Server{Open: defaults, URL: "nats://" + s.Address()}, s.Restart)
}
