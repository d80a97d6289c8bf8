package jetstream

import (
	"testing"

	"github.com/daybook-go/daybook/integration/internal/topictest"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestTopics(t *testing.T) {
	s, err := Start(t.TempDir(), 0, false)
	livetest.Check(t, err)
	t.Cleanup(s.Close)
	b := defaults.Broker(t, s.URL())
	topictest.Run(t, b, b.Durable("stock.v1"))
}

func TestUsableNamesAreKept(t *testing.T) {
	for _, c := range [][2]string{
		{broker.NATSName("Café_0-$"), "Café_0-$"}, {broker.NATSSubject("Café_0-$"), "Café_0-$"}, {broker.NATSSubject("ledger.postings"), "ledger.postings"},
	} {
		if c[0] != c[1] {
			t.Errorf("%q became %q", c[1], c[0])
		}
	}
}
