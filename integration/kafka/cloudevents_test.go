package kafka

import (
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	cekafka "github.com/cloudevents/sdk-go/protocol/kafka_sarama/v2"
	"github.com/cloudevents/sdk-go/v2/binding"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
)

// The CloudEvents SDK and outbox.Decode both read the values that were appended. Heads are valid CloudEvents too.
func TestCloudEventsSDKReadsTheKafkaBinding(t *testing.T) {
	t.Parallel()
	const topic, contentType, tenant, data = "ledger.postings", "application/json; charset=utf-8", `"Müller" 100% %41`, `{"cents":1}`
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, topic))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	pool := postgrestest.New(t)
	store, err := pgstore.New(t.Context(), pool, pgstore.Config{Routes: []eventstore.Route{{Topic: topic}}})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	stream := eventstore.NewStreamID("account", "Café 0")
	_, err = store.Append(t.Context(), eventstore.To(stream, eventstore.NoStream, eventstore.EventData{
		Type: "konto.eröffnet", ContentType: contentType, Data: []byte(data), Metadata: eventstore.Metadata{Tenant: tenant},
	}))
	if err != nil {
		t.Fatal(err)
	}
	publisher, err := defaults(cluster.ListenAddrs()[0])
	if err != nil {
		t.Fatal(err)
	}
	defer publisher.Close()
	relay, err := delivery.NewRelay(pool, store.Outbox(), publisher, delivery.Config{HeadTopics: []string{topic}})
	if err != nil {
		t.Fatal(err)
	}
	stop := livetest.Start(t, relay.Run)
	defer stop()

	consumer, err := sarama.NewConsumer(cluster.ListenAddrs(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer consumer.Close()
	records, err := consumer.ConsumePartition(topic, 0, sarama.OffsetOldest)
	if err != nil {
		t.Fatal(err)
	}
	defer records.Close()
	for seen := map[outbox.Kind]bool{}; !seen[outbox.KindEvent] || !seen[outbox.KindHead]; {
		var record *sarama.ConsumerMessage
		select {
		case record = <-records.Messages():
		case <-time.After(livetest.Timeout):
			t.Fatalf("received only %v", seen)
		}
		e, err := binding.ToEvent(t.Context(), cekafka.NewMessageFromConsumerMessage(record))
		if err != nil {
			t.Fatal(err)
		}
		if err := e.Validate(); err != nil {
			t.Error(err)
		}
		msg, err := kafka.DefaultMarshaler{}.Unmarshal(record)
		if err != nil {
			t.Fatal(err)
		}
		got, err := outbox.Decode(msg)
		if err != nil {
			t.Fatal(err)
		}
		if seen[got.Kind] = true; got.Kind != outbox.KindEvent {
			continue
		}
		if e.Subject() != "account-Café 0" || e.Type() != "konto.eröffnet" || e.DataContentType() != contentType || string(e.Data()) != data ||
			e.Extensions()["tenant"] != tenant || e.Extensions()["datacontenttype"] != nil || e.ID() != got.ID.String() || !e.Time().Equal(got.RecordedAt) {
			t.Errorf("the SDK read %v", e)
		}
		if got.Stream != stream || got.ContentType != contentType || got.Metadata.Tenant != tenant || got.Topic != topic {
			t.Errorf("Decode read %+v", got)
		}
	}
}
