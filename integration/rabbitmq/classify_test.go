//go:build unix

package rabbitmq

import (
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/outbox/rabbitmq"
)

func TestClassify(t *testing.T) {
	s := serve(t, "max_message_size = 100000\n")
	conn, err := amqp091.Dial(s.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	channel, err := conn.Channel()
	if err != nil {
		t.Fatal(err)
	}
	for _, topic := range []string{"plain", "full"} {
		if err := channel.ExchangeDeclare(topic, "fanout", true, false, false, false, nil); err != nil {
			t.Fatal(err)
		}
		args := amqp091.Table{"x-queue-type": "quorum"}
		if topic == "full" {
			args["x-max-length"], args["x-overflow"] = 1, "reject-publish"
		}
		if _, err := channel.QueueDeclare(topic+".queue", true, false, false, false, args); err != nil {
			t.Fatal(err)
		}
		if err := channel.QueueBind(topic+".queue", "", topic, false, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := channel.ExchangeDeclare("other", "direct", true, false, false, false, nil); err != nil {
		t.Fatal(err)
	}
	p := adaptertest.With(rabbitmq.New, rabbitmq.Config{NoHistory: true}).Broker(t, s.Address())
	brokertest.Taken(t, p, "plain", brokertest.Message(5000))
	brokertest.Refused(t, p, "plain", brokertest.Message(200_000), "PRECONDITION_FAILED", p.Classify, eventstore.Permanent)
	brokertest.Refused(t, p, "other", brokertest.Message(10), "PRECONDITION_FAILED", p.Classify, eventstore.Permanent)
	const maxName, maxHeaders, headerOverhead = 255, 128<<10 - 256, 6
	longName, largest, tooLarge := brokertest.Message(10), brokertest.Message(10), brokertest.Message(10)
	longName.Metadata[strings.Repeat("x", maxName+1)] = "x"
	largest.Metadata = map[string]string{"x": strings.Repeat("x", maxHeaders-headerOverhead-1)}
	tooLarge.Metadata["x"] = strings.Repeat("x", 2*maxHeaders)
	brokertest.Refused(t, p, "plain", longName, "use at most", p.Classify, eventstore.Permanent)
	brokertest.Refused(t, p, "plain", tooLarge, "use at most", p.Classify, eventstore.Permanent)
	brokertest.Taken(t, p, "plain", largest)
	brokertest.Taken(t, defaults.Broker(t, s.Address()), "plain", largest) // also into the history

	// The server closes the channel, and Watermill's own client does not say why.
	cfg := amqp.NewDurablePubSubConfig(s.Address(), nil)
	cfg.Publish.ConfirmDelivery = true
	bare, err := amqp.NewPublisher(cfg, watermill.NopLogger{})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = bare.Close() }() // its channel is closed already
	brokertest.Refused(t, bare, "plain", brokertest.Message(200_000), "delivery not confirmed", p.Classify, eventstore.Environment)

	full := 0
	for range 10 { // a quorum queue accepts a few messages beyond its limit
		if err := p.Publish("full", brokertest.Message(10)); err != nil {
			full++
		}
	}
	if full == 0 {
		t.Error("the full queue rejected no message")
	}
	brokertest.Refused(t, p, "full", brokertest.Message(10), "delivery not confirmed", p.Classify, eventstore.Environment)
	brokertest.Refused(t, bare, "plain", tooLarge, "", p.Classify, eventstore.Environment) // without the header check

	s.Server.(brokertest.Killer).Kill()
	brokertest.Refused(t, p, "plain", brokertest.Message(10), "", p.Classify, eventstore.Environment)
}
