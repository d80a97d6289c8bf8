package kafka

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/outbox"
)

const (
	// maxSenders limits the concurrent calls of Publish, and so the connections to each server.
	maxSenders = 32
	// maxBatch is the number of messages that a relay may pass to one call of Publish.
	maxBatch = 500
)

// producer publishes the messages of a call in record batches, one after the other. Kafka stores a batch whole or not
// at all, so no message overtakes a refused one. It is safe for concurrent use.
//
// sarama's own producers cannot promise that. They mix the messages of several callers in a batch, give its error to
// each of them, and go on with the next batch.
type producer struct {
	client   sarama.Client // for metadata
	settings *sarama.Config

	mu           sync.Mutex
	idle         []*sender
	partitioners map[string]sarama.Partitioner // by topic
	batchBytes   map[string]int                // by topic, once Kafka has refused a batch as too large
}

func newProducer(c cluster) (*producer, error) {
	if id := c.settings.Producer.Transaction.ID; id != "" {
		return nil, fmt.Errorf("the setting Producer.Transaction.ID is %q, but the publisher uses no transactions: leave it empty", id)
	}
	client, err := newClient(c.servers, c.settings)
	if err != nil {
		return nil, err
	}
	return &producer{client: client, settings: c.settings, partitioners: map[string]sarama.Partitioner{}, batchBytes: map[string]int{}}, nil
}

// Publish stops at the first message that fails.
func (p *producer) Publish(topic string, messages ...*message.Message) error {
	var records []record
	var invalid error
	for _, msg := range messages {
		var r record
		if r, invalid = p.prepare(topic, msg); invalid != nil {
			break
		}
		records = append(records, r)
	}
	accepted, err := p.send(messages[0].Context(), records)
	if err == nil {
		err = invalid
	}
	if err != nil && accepted > 0 {
		return &broker.PartialError{Accepted: accepted, Err: err}
	}
	return err
}

// prepare converts a message, and applies the interceptors, the size limit and the partitioner of the settings.
func (p *producer) prepare(topic string, msg *message.Message) (record, error) {
	m, err := kafka.NewWithPartitioningMarshaler(recordKey).Marshal(topic, msg)
	if err != nil {
		return record{}, err
	}
	for _, interceptor := range p.settings.Producer.Interceptors {
		intercept(interceptor, m)
	}
	if size := m.ByteSize(recordFormat); size > p.settings.Producer.MaxMessageBytes {
		// Stored dead letters are grouped by this type and text, which are sarama's.
		return record{}, sarama.ConfigurationError(fmt.Sprintf(
			"Attempt to produce message larger than configured Producer.MaxMessageBytes: %d > %d", size, p.settings.Producer.MaxMessageBytes))
	}
	if m.Partition, err = p.partitionOf(m); err != nil {
		return record{}, err
	}
	return newRecord(m)
}

// recordKey also accepts a message that no relay has published. All those without a key share the empty one, so that they
// keep their order as on the other brokers.
func recordKey(topic string, msg *message.Message) (string, error) {
	if msg.Metadata[outbox.HeaderPartition] == "" {
		return msg.Metadata[outbox.HeaderPartitionKey], nil
	}
	return outbox.PartitionKey(topic, msg)
}

// intercept survives a panic, as interceptors may expect from sarama.
func intercept(interceptor sarama.ProducerInterceptor, m *sarama.ProducerMessage) {
	defer func() {
		if p := recover(); p != nil {
			sarama.Logger.Printf("the interceptor %T panicked: %s", interceptor, safetext.DescribePanic(p))
		}
	}()
	interceptor.OnSend(m)
}

// partitionOf also offers the partitions without a leader, because avoiding one would reorder its keys.
func (p *producer) partitionOf(m *sarama.ProducerMessage) (int32, error) {
	partitions, err := p.client.Partitions(m.Topic)
	if err != nil {
		return 0, err
	}
	if len(partitions) == 0 {
		return 0, sarama.ErrLeaderNotAvailable
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.partitioners[m.Topic] == nil {
		p.partitioners[m.Topic] = p.settings.Producer.Partitioner(m.Topic)
	}
	i, err := p.partitioners[m.Topic].Partition(m, int32(len(partitions)))
	if err != nil {
		return 0, err
	}
	if i < 0 || int(i) >= len(partitions) {
		return 0, sarama.ErrInvalidPartition
	}
	return partitions[i], nil
}

// send returns how many of the records Kafka has confirmed. It divides a refused batch, so an error that blames a
// message is the answer to that message alone.
func (p *producer) send(ctx context.Context, records []record) (accepted int, _ error) {
	s := p.acquire()
	defer p.release(s)
	most := len(records)
	if limit := p.settings.Producer.Flush.MaxMessages; limit > 0 {
		most = limit
	}
	for accepted < len(records) {
		topic := records[accepted].to.topic
		batch, size := firstBatch(records[accepted:], most, p.byteLimit(topic))
		switch err := s.send(ctx, batch); {
		case err == nil:
			accepted += len(batch)
		case len(batch) == 1, Classify(err) == eventstore.Environment, errors.Is(err, sarama.ErrUnknownTopicOrPartition):
			return accepted, err
		case errors.Is(err, sarama.ErrMessageSizeTooLarge), errors.Is(err, sarama.ErrMessageSetSizeTooLarge):
			p.lowerByteLimit(topic, size)
		default:
			most = len(batch) / 2
		}
	}
	return accepted, nil
}

func (p *producer) byteLimit(topic string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if limit, ok := p.batchBytes[topic]; ok {
		return limit
	}
	return min(p.settings.Producer.MaxMessageBytes, int(sarama.MaxRequestSize)/2)
}

// lowerByteLimit learns from the size of a refused batch, because a publisher may lack the right to read the topic's
// limit. The result stays above three quarters of that limit.
func (p *producer) lowerByteLimit(topic string, refused int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if limit, ok := p.batchBytes[topic]; !ok || refused <= limit {
		p.batchBytes[topic] = refused - refused/4
	}
}

// acquire prefers the sender that was used last, whose connections are the most likely to be open.
func (p *producer) acquire() *sender {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		return newSender(p.client)
	}
	s := p.idle[len(p.idle)-1]
	p.idle = p.idle[:len(p.idle)-1]
	return s
}

func (p *producer) release(s *sender) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, s)
}

// Close must be called after all calls of Publish have returned.
func (p *producer) Close() error {
	for _, s := range p.idle {
		s.disconnect()
	}
	return p.client.Close()
}
