//go:build unix

package rabbitmq

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/integration/internal/topictest"
	"github.com/daybook-go/daybook/internal/messaging/broker"
)

func TestTopics(t *testing.T) {
	url := serve(t, "").Address()
	name := strings.Repeat("n", 60) // exceeds the limit for a queue name with the longest topics
	b := defaults.Broker(t, url)
	topictest.Run(t, b, b.Durable(name))
}

func TestUsableNamesAreKept(t *testing.T) {
	for _, c := range [][2]string{
		{broker.AMQPExchange("Café 0"), "Café 0"}, {broker.AMQPQueue("ledger.postings", "a"), "ledger.postings.a"},
	} {
		if c[0] != c[1] {
			t.Errorf("%q became %q", c[1], c[0])
		}
	}
}
