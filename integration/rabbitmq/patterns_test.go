//go:build unix

package rabbitmq

import (
	"slices"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// dotted returns every sequence of 1 to n words, joined by dots.
func dotted(n int, words ...string) []string {
	all := slices.Clone(words)
	if n > 1 {
		for _, rest := range dotted(n-1, words...) {
			for _, word := range words {
				all = append(all, word+"."+rest)
			}
		}
	}
	return all
}

func TestRoutePatternsAgreeWithATopicExchange(t *testing.T) {
	conn, err := amqp091.Dial(serve(t, "").Address())
	livetest.Check(t, err)
	defer conn.Close()
	ch, err := conn.Channel()
	livetest.Check(t, err)
	queue, err := ch.QueueDeclare("", false, false, true, false, nil)
	livetest.Check(t, err)
	deliveries, err := ch.Consume(queue.Name, "", true, true, false, false, nil)
	livetest.Check(t, err)

	const exchange = "amq.topic"
	names := append(dotted(5, "a", "b"), "A", "ab", "a-b", "a..b", ".a", "a.", "a.*", "#")
	for _, pattern := range dotted(4, "a", "b", "*", "#") {
		route := eventstore.Route{Topic: "t", Patterns: []string{pattern}}
		livetest.Check(t, route.Validate())
		livetest.Check(t, ch.QueueBind(queue.Name, pattern, exchange, false, nil))
		var accepted, delivered []string
		for _, name := range names {
			livetest.Check(t, ch.PublishWithContext(t.Context(), exchange, name, false, false, amqp091.Publishing{}))
			if route.Accepts(eventstore.StreamID{}, eventstore.EventData{Type: name}) {
				accepted = append(accepted, name)
			}
		}
		// A queue receives one channel's messages in order, so a direct message marks the end.
		livetest.Check(t, ch.PublishWithContext(t.Context(), "", queue.Name, false, false, amqp091.Publishing{}))
		for d := range deliveries {
			if d.Exchange != exchange {
				break
			}
			delivered = append(delivered, d.RoutingKey)
		}
		if !slices.Equal(accepted, delivered) {
			t.Errorf("%q: the route accepts %q, RabbitMQ delivers %q", pattern, accepted, delivered)
		}
		livetest.Check(t, ch.QueueUnbind(queue.Name, pattern, exchange, nil))
	}
}
