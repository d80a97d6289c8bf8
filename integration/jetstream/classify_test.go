package jetstream

import (
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/outbox/jetstream"
)

func TestClassify(t *testing.T) {
	t.Parallel()
	s, err := start(&server.Options{Port: server.RANDOM_PORT, StoreDir: t.TempDir(), MaxPayload: 100_000})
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
	for _, cfg := range []*nats.StreamConfig{
		{Name: "plain", Subjects: []string{"plain"}},
		{Name: "small", Subjects: []string{"small"}, MaxMsgSize: 1000},
		{Name: "full", Subjects: []string{"full"}, MaxMsgs: 1, Discard: nats.DiscardNew},
	} {
		if _, err := js.AddStream(cfg); err != nil {
			t.Fatal(err)
		}
	}
	p := adaptertest.With(jetstream.New, jetstream.Config{NoCreate: true}).Broker(t, s.URL())
	brokertest.Taken(t, p, "plain", brokertest.Message(5000))
	brokertest.Refused(t, p, "plain", brokertest.Message(200_000), nats.ErrMaxPayload.Error(), p.Classify, eventstore.Permanent)
	brokertest.Refused(t, p, "small", brokertest.Message(5000), "message size exceeds maximum allowed", p.Classify, eventstore.Permanent)
	brokertest.Refused(t, p, "missing", brokertest.Message(10), "create the stream", p.Classify, eventstore.Permanent)
	brokertest.Refused(t, p, "two words", brokertest.Message(10), "create the stream", p.Classify, eventstore.Permanent)
	headers := brokertest.Message(10)
	headers.Metadata["large"] = strings.Repeat("x", 70_000)
	brokertest.Refused(t, p, "plain", headers, "header size exceeds", p.Classify, eventstore.Permanent)
	brokertest.Taken(t, p, "full", brokertest.Message(10))
	brokertest.Refused(t, p, "full", brokertest.Message(10), "maximum messages exceeded", p.Classify, eventstore.Environment)
	s.Close()
	brokertest.Refused(t, p, "plain", brokertest.Message(10), "", p.Classify, eventstore.Environment)
}
