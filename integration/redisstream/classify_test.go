package redisstream

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/redis/go-redis/v9"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
)

func TestClassify(t *testing.T) {
	t.Parallel()
	s := serve(t, "--proto-max-bulk-len", "1mb")
	client := redis.NewClient(&redis.Options{Addr: s.Address()})
	defer client.Close()
	p := defaults.Broker(t, s.Address())
	brokertest.Taken(t, p, "plain", brokertest.Message(5000))
	brokertest.Refused(t, p, "plain", brokertest.Message(16<<20), "MaxMessageBytes", p.Classify, eventstore.Permanent)
	if err := client.Set(t.Context(), "other", "no stream", 0).Err(); err != nil {
		t.Fatal(err)
	}
	brokertest.Refused(t, p, "other", brokertest.Message(10), "WRONGTYPE", p.Classify, eventstore.Permanent)

	// Watermill's own client has no limit of size. The server closes the connection, which looks like an outage.
	bare, err := redisstream.NewPublisher(redisstream.PublisherConfig{Client: client}, nil)
	if err != nil {
		t.Fatal(err)
	}
	brokertest.Refused(t, bare, "plain", brokertest.Message(8<<20), "", p.Classify, eventstore.Environment)

	if err := client.ConfigSet(t.Context(), "maxmemory", "1mb").Err(); err != nil {
		t.Fatal(err)
	}
	brokertest.Refused(t, p, "plain", brokertest.Message(10), "OOM", p.Classify, eventstore.Environment)
	s.(brokertest.Killer).Kill()
	brokertest.Refused(t, p, "plain", brokertest.Message(10), "", p.Classify, eventstore.Environment)
}
