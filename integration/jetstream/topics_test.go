package jetstream

import (
	"testing"

	"github.com/daybook-go/daybook/integration/internal/topictest"
	"github.com/daybook-go/daybook/internal/worker/broker"
)

func TestTopics(t *testing.T) {
	b, err := Open(t.Context(), t.TempDir(), topictest.Topics()...)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Server.Close()
	durable, err := NewDurable(b.URL(), "stock.v1")
	if err != nil {
		t.Fatal(err)
	}
	topictest.Run(t, b.Publisher, durable)
	p, err := NewPublisher(b.URL())
	if err != nil {
		t.Fatal(err)
	}
	s, err := b.Subscriber()
	if err != nil {
		t.Fatal(err)
	}
	topictest.Run(t, p, s)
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
