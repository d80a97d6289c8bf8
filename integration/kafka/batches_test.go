package kafka

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/kafka"
)

// smallCluster has the topic orders with one partition, and refuses batches above 256 KiB.
func smallCluster(t *testing.T) (*kfake.Cluster, outbox.Broker) {
	c, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"), kfake.BrokerConfigs(map[string]string{"message.max.bytes": "262144"}))
	livetest.Check(t, err)
	t.Cleanup(c.Close)
	return c, withShortPolls.Broker(t, c.ListenAddrs()[0])
}

// onProduce lets answer see each batch. A result other than ErrNoError refuses the batch.
func onProduce(c *kfake.Cluster, answer func(batch []byte) sarama.KError) {
	c.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		topic := r.(*kmsg.ProduceRequest).Topics[0]
		code := answer(topic.Partitions[0].Records)
		response := r.ResponseKind().(*kmsg.ProduceResponse)
		response.Topics = []kmsg.ProduceResponseTopic{{Topic: topic.Topic, Partitions: []kmsg.ProduceResponseTopicPartition{{ErrorCode: int16(code)}}}}
		return response, nil, code != sarama.ErrNoError
	})
}

func newMessages(n int) (all []*message.Message) {
	for range n {
		all = append(all, brokertest.Message(10))
	}
	return all
}

// wantOnly checks that the topic has exactly these messages, in order.
func wantOnly(t *testing.T, c *kfake.Cluster, b outbox.Broker, want []*message.Message) {
	t.Helper()
	if n := c.PartitionInfo("orders", 0).HighWatermark; n != int64(len(want)) {
		t.Fatalf("the topic has %d records, want %d", n, len(want))
	}
	stored := adaptertest.Subscribe(t, b.Durable("check"), "orders")
	for _, msg := range want {
		adaptertest.Expect(t, stored, msg).Ack()
	}
}

func TestOnlyTheOversizedMessageBecomesADeadLetter(t *testing.T) {
	t.Parallel()
	_, b := smallCluster(t)
	backlog := adaptertest.NewBacklog(t)
	for i := range 40 {
		backlog.Append(fmt.Sprint("single", i), 1, 100_000)
	}
	backlog.Append("hot", 40, 100_000)
	backlog.Append("above the topic's limit", 5, 100_000)
	backlog.AppendRefused("above the topic's limit", 300_000)
	backlog.Append("above the client's limit", 5, 10)
	backlog.AppendRefused("above the client's limit", 1<<20)
	backlog.Publish(b)
}

func TestHotStreamSharesRequests(t *testing.T) {
	t.Parallel()
	c, b := smallCluster(t)
	var requests atomic.Int64
	onProduce(c, func([]byte) sarama.KError {
		requests.Add(1)
		return sarama.ErrNoError
	})
	backlog := adaptertest.NewBacklog(t)
	backlog.Append("hot", 2000, 200)
	backlog.Publish(b)
	t.Logf("2000 records in %d requests", requests.Load())
	if requests.Load() > 2000/50 {
		t.Error("want at least 50 records per request")
	}
}

func TestPublishStopsAtAnInvalidRecord(t *testing.T) {
	t.Parallel()
	c, b := smallCluster(t)
	sent := newMessages(20)
	onProduce(c, func(batch []byte) sarama.KError {
		if bytes.Contains(batch, []byte(sent[13].UUID)) {
			return sarama.ErrInvalidRecord
		}
		return sarama.ErrNoError
	})
	err := b.Publish("orders", sent...)
	if partial, ok := errors.AsType[*broker.PartialError](err); !ok || partial.Accepted != 13 || b.Classify(err) != eventstore.Permanent {
		t.Fatalf("got %v, want a permanent failure of message 14", err)
	}
	wantOnly(t, c, b, sent[:13])
}

// Kafka stores each batch, but its answer is lost.
func TestUnconfirmedBatchIsStoredOnceAndHidesNoOther(t *testing.T) {
	t.Parallel()
	c, b := smallCluster(t)
	timeOut := func(requests int) {
		c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.RequestTimedOut, Count: requests})
	}
	sent := newMessages(9)
	timeOut(1)
	livetest.Check(t, b.Publish("orders", sent[:3]...))
	timeOut(4)
	if err := b.Publish("orders", sent[3:6]...); !errors.Is(err, sarama.ErrRequestTimedOut) {
		t.Fatalf("got %v, want a timeout", err)
	}
	livetest.Check(t, b.Publish("orders", sent[6:]...))
	wantOnly(t, c, b, sent)
}

func TestPublisherReplacesAForgottenProducerID(t *testing.T) {
	t.Parallel()
	c, b := smallCluster(t)
	var sent []*message.Message
	for _, refusal := range []*kerr.Error{kerr.UnknownProducerID, kerr.OutOfOrderSequenceNumber, kerr.InvalidProducerEpoch} {
		c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: refusal})
		sent = append(sent, adaptertest.Send(t, b, "orders"))
	}
	wantOnly(t, c, b, sent)
}

type interceptor func(*sarama.ProducerMessage)

func (f interceptor) OnSend(m *sarama.ProducerMessage) { f(m) }

func TestProducerSettingsApply(t *testing.T) {
	t.Parallel()
	c, _ := smallCluster(t)
	b := adaptertest.With(kafka.New, kafka.Config{Configure: func(s *sarama.Config) {
		shortPolls(s)
		s.Producer.Idempotent = false
		s.Producer.Compression = sarama.CompressionZSTD
		s.Producer.Flush.MaxMessages = 2
		s.Producer.Interceptors = []sarama.ProducerInterceptor{interceptor(func(m *sarama.ProducerMessage) {
			m.Headers = append(m.Headers, sarama.RecordHeader{Key: []byte("seen"), Value: []byte("yes")})
			panic("after its work")
		})}
	}}).Broker(t, c.ListenAddrs()[0])
	requests := c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Observe: true, Count: -1})
	sent := slices.Insert(newMessages(5), 0, brokertest.Message(500_000)) // fits only if it is compressed
	livetest.Check(t, b.Publish("orders", sent...))
	for _, msg := range sent {
		msg.Metadata["seen"] = "yes"
	}
	wantOnly(t, c, b, sent)
	if n := requests.Hits(); n != 3 {
		t.Errorf("got %d requests, want 3", n)
	}
}

// Earlier releases publish through sarama's producer. A key must stay in its partition while both run.
func TestKeysHaveThePartitionsOfSaramasProducer(t *testing.T) {
	t.Parallel()
	c := startSecured(t, kfake.SeedTopics(7, "orders"))
	p, err := sarama.NewSyncProducer(c.ListenAddrs(), c.settings())
	livetest.Check(t, err)
	defer p.Close()
	b := c.as("writer")
	for key, msg := range newMessages(64) {
		partition, offset, err := p.SendMessage(&sarama.ProducerMessage{Topic: "orders", Key: sarama.StringEncoder(fmt.Sprint(key))})
		livetest.Check(t, err)
		msg.Metadata[outbox.HeaderPartition] = fmt.Sprint(key)
		brokertest.Taken(t, b, "orders", msg)
		if c.PartitionInfo("orders", partition).HighWatermark != offset+2 {
			t.Errorf("key %d is not in partition %d", key, partition)
		}
	}
}

// This test is not parallel, because it replaces the default logger.
func TestFlushSettingsWithoutEffectAreLogged(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	for field, configure := range map[string]func(*sarama.Config){
		"Frequency":   func(s *sarama.Config) { s.Producer.Flush.Frequency = 5 },
		"Messages":    func(s *sarama.Config) { s.Producer.Flush.Messages = 5 },
		"Bytes":       func(s *sarama.Config) { s.Producer.Flush.Bytes = 5 },
		"MaxMessages": func(s *sarama.Config) { s.Producer.Flush.MaxMessages = 5 },
	} {
		var log livetest.LogBuffer
		slog.SetDefault(log.Logger())
		b, err := kafka.New("kafka://127.0.0.1", kafka.Config{Configure: configure}) // never connects
		livetest.Check(t, err)
		livetest.Check(t, b.Close())
		if strings.Contains(log.String(), "have no effect") != (field != "MaxMessages") {
			t.Errorf("%s: got the log %q, want a warning unless the field applies", field, &log)
		}
	}
}
