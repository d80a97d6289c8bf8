// Package sqlqueue is watermill-sql with Daybook: topics are tables of a PostgreSQL database, usually of another server
// than the store's.
package sqlqueue

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
)

// region tables

// tables are those of watermill-sql, with payloads that need not be JSON.
func tables() sql.DefaultPostgreSQLSchema {
	return sql.DefaultPostgreSQLSchema{
		GeneratePayloadType: func(string) string { return "BYTEA" },
		SubscribeBatchSize:  100,
	}
}

// endregion

// region publisher

// NewPublisher connects the publisher of a relay. Publish returns when the row is committed.
func NewPublisher(url string) (message.Publisher, error) {
	pool, err := pgxpool.New(context.Background(), url)
	if err != nil {
		return nil, err
	}
	p, err := sql.NewPublisher(sql.BeginnerFromPgx(pool), sql.PublisherConfig{SchemaAdapter: tables()}, nil)
	if err != nil {
		pool.Close()
		return nil, err
	}
	return publisher{p, &tableNames{pool: pool}}, nil
}

// endregion

// region subscriber

// NewSubscriber connects a follower. The name is that of a runner in a process: it goes on where it was, and a new one
// begins at the beginning of the table.
func NewSubscriber(url, name string) (message.Subscriber, error) {
	pool, err := pgxpool.New(context.Background(), url)
	if err != nil {
		return nil, err
	}
	s, err := sql.NewSubscriber(sql.BeginnerFromPgx(pool), sql.SubscriberConfig{
		ConsumerGroup: name, SchemaAdapter: tables(), OffsetsAdapter: sql.DefaultPostgreSQLOffsetsAdapter{},
		PollInterval:   50 * time.Millisecond, // the default of a second is the latency
		ResendInterval: 100 * time.Millisecond,
		RetryInterval:  250 * time.Millisecond,
	}, nil)
	if err != nil {
		pool.Close()
		return nil, err
	}
	return subscriber{s, &tableNames{pool: pool}}, nil
}

// endregion

// publisher and subscriber map topics to table names and close their pools.
type publisher struct {
	message.Publisher
	*tableNames
}

func (p publisher) Publish(topic string, messages ...*message.Message) error {
	if len(messages) == 0 {
		return nil
	}
	name, err := p.lookUp(messages[0].Context(), topic)
	if err != nil {
		return err
	}
	return p.Publisher.Publish(name, messages...)
}

func (p publisher) Close() error {
	err := p.Publisher.Close()
	p.pool.Close()
	return err
}

type subscriber struct {
	inner *sql.Subscriber
	*tableNames
}

func (s subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	name, err := s.createTables(ctx, topic)
	if err != nil {
		return nil, err
	}
	return s.inner.Subscribe(ctx, name)
}

func (s subscriber) createTables(ctx context.Context, topic string) (string, error) {
	name, err := s.create(ctx, topic, s.inner.SubscribeInitialize)
	if err != nil {
		return "", fmt.Errorf("sqlqueue: create the tables of topic %q: %w", topic, err)
	}
	return name, nil
}

func (s subscriber) Close() error {
	err := s.inner.Close()
	s.pool.Close()
	return err
}

// MakeTable makes the table of a topic. It belongs where you migrate: a topic without a table is not published.
// The table is watermill_<topic>. If that name is invalid or taken by another topic, a readable prefix with a hash is used.
func MakeTable(url, topic string) error {
	s, err := NewSubscriber(url, "")
	if err != nil {
		return err
	}
	_, err = s.(subscriber).createTables(context.Background(), topic)
	return errors.Join(err, s.Close())
}

// region classify

// Classify judges errors of the publisher, for outbox.Config.
func Classify(err error) eventstore.FailureKind {
	var pg *pgconn.PgError
	var connect *pgconn.ConnectError
	switch {
	case errors.Is(err, sql.ErrInvalidTopicName):
		return eventstore.Permanent
	case errors.As(err, &connect), !errors.As(err, &pg):
		return eventstore.Environment // no connection
	}
	switch class := pg.Code[:2]; {
	case pg.Routine == "GetNewTransactionId": // wraparound protection stops all writes, with class 54
		return eventstore.Environment
	case class == "22", class == "23", class == "54": // the value, a constraint, or a limit of the program
		return eventstore.Permanent
	case pg.Code == "42P01": // the topic has no table
		return eventstore.Permanent
	case class == "40": // rolled back for another's sake
		return eventstore.Transient
	}
	return eventstore.Environment // shutting down, read only, full, rights, …
}

// endregion
