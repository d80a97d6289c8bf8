package kafka

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/IBM/sarama"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
)

// sender sends one batch at a time on connections of its own. Only one caller uses it at a time, so an error belongs to
// that caller's batch.
type sender struct {
	client   sarama.Client
	settings *sarama.Config
	conns    map[int32]*sarama.Broker // by server ID
	identity *identity                // nil before the first batch, and without Producer.Idempotent
}

// identity lets Kafka recognize a batch that is sent again.
type identity struct {
	id    int64
	epoch int16
	next  map[destination]int32 // the sequence number of the next record
}

func newSender(client sarama.Client) *sender {
	return &sender{client: client, settings: client.Config(), conns: map[int32]*sarama.Broker{}}
}

// send stores records of one destination as one batch, with the retries of Producer.Retry.
func (s *sender) send(ctx context.Context, records []record) error {
	if err := context.Cause(ctx); err != nil {
		return err
	}
	to := records[0].to
	batch := newBatch(s.settings, records)
	retry := s.settings.Producer.Retry
	for attempt := 1; ; attempt++ {
		err := s.attempt(to, batch)
		if err == nil {
			if s.identity != nil {
				s.identity.next[to] = (batch.FirstSequence + int32(len(records))) & math.MaxInt32 // Kafka wraps to 0
			}
			return nil
		}
		// A compatible server may reject an identity with any code. A new one is harmless once the batch has failed.
		if isUnknownIdentity(err) || !isRetriable(err) && Classify(err) == eventstore.Environment {
			s.identity = nil
		}
		if !isRetriable(err) {
			s.newEpoch()
			return err
		}
		last := attempt > retry.Max || !backoff.Sleep(ctx, retry.BackoffFunc(attempt, retry.Max))
		// The leader may have changed. Even without a retry, the next call must know that.
		_ = s.client.RefreshMetadata(to.topic)
		if last || ctx.Err() != nil {
			s.newEpoch()
			return err
		}
	}
}

// newEpoch restarts the sequence numbers. Kafka may have stored a failed batch, and would then drop another batch with
// the same numbers as its duplicate.
func (s *sender) newEpoch() {
	if s.identity == nil || s.identity.epoch == math.MaxInt16-1 {
		s.identity = nil
		return
	}
	s.identity.epoch++
	clear(s.identity.next)
}

func (s *sender) attempt(to destination, batch *sarama.RecordBatch) error {
	conn, err := s.connect(to)
	if err != nil {
		return err
	}
	if s.settings.Producer.Idempotent {
		if err := s.identify(conn); err != nil {
			return fmt.Errorf("get a producer ID: %w", err)
		}
		batch.ProducerID = s.identity.id
		batch.ProducerEpoch = s.identity.epoch
		batch.FirstSequence = s.identity.next[to]
	}
	response, err := conn.Produce(newRequest(s.settings, to, batch))
	if err != nil {
		_ = conn.Close()
		return err
	}
	if response == nil { // Producer.RequiredAcks is NoResponse
		return nil
	}
	switch block := response.GetBlock(to.topic, to.partition); {
	case block == nil:
		return sarama.ErrIncompleteResponse
	case block.Err == sarama.ErrNoError, block.Err == sarama.ErrDuplicateSequenceNumber:
		return nil
	default:
		return block.Err
	}
}

// connect returns the connection to the leader of a partition. The next request reports a failure to connect.
func (s *sender) connect(to destination) (*sarama.Broker, error) {
	leader, err := s.client.Leader(to.topic, to.partition)
	if err != nil {
		return nil, err
	}
	conn := s.conns[leader.ID()]
	if conn != nil && conn.Addr() != leader.Addr() {
		_ = conn.Close()
		conn = nil
	}
	if conn == nil {
		conn = sarama.NewBroker(leader.Addr())
		s.conns[leader.ID()] = conn
	}
	if err := conn.Open(s.settings); err != nil && !errors.Is(err, sarama.ErrAlreadyConnected) {
		return nil, err
	}
	return conn, nil
}

// identify gets a producer ID, unless the sender has one.
func (s *sender) identify(conn *sarama.Broker) error {
	if s.identity != nil {
		return nil
	}
	response, err := conn.InitProducerID(&sarama.InitProducerIDRequest{})
	if err != nil {
		_ = conn.Close()
		return err
	}
	if response.Err != sarama.ErrNoError {
		return response.Err
	}
	s.identity = &identity{id: response.ProducerID, epoch: response.ProducerEpoch, next: map[destination]int32{}}
	return nil
}

func (s *sender) disconnect() {
	for _, conn := range s.conns {
		_ = conn.Close()
	}
}

// isUnknownIdentity reports whether Kafka has lost the sender's numbers, as after a long pause or with a new topic of
// the same name.
func isUnknownIdentity(err error) bool {
	return errors.Is(err, sarama.ErrUnknownProducerID) || errors.Is(err, sarama.ErrOutOfOrderSequenceNumber) ||
		errors.Is(err, sarama.ErrInvalidProducerEpoch) || errors.Is(err, sarama.ErrInvalidProducerIDMapping) ||
		errors.Is(err, sarama.ErrProducerFenced)
}

// isRetriable reports whether the same batch may succeed in a moment.
func isRetriable(err error) bool {
	code, answered := errors.AsType[sarama.KError](err)
	switch code {
	case sarama.ErrNotLeaderForPartition, sarama.ErrLeaderNotAvailable, sarama.ErrUnknownTopicOrPartition, sarama.ErrKafkaStorageError,
		sarama.ErrNotEnoughReplicas, sarama.ErrNotEnoughReplicasAfterAppend, sarama.ErrRequestTimedOut, sarama.ErrInvalidMessage,
		sarama.ErrOffsetsLoadInProgress, sarama.ErrConsumerCoordinatorNotAvailable: // the last two answer identify
		return true
	}
	return !answered || isUnknownIdentity(err)
}
