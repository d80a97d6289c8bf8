package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// forwarderRate publishes the messages that count expects from the tables of watermill-sql.
func forwarderRate(ctx context.Context, e *env, to message.Publisher, count *counting) (float64, error) {
	queue := wsql.SubscriberConfig{
		SchemaAdapter:    wsql.DefaultPostgreSQLSchema{GeneratePayloadType: func(string) string { return "BYTEA" }, SubscribeBatchSize: 500},
		OffsetsAdapter:   wsql.DefaultPostgreSQLOffsetsAdapter{},
		InitializeSchema: true, PollInterval: 10 * time.Millisecond,
	}
	if err := fillQueue(ctx, e.pool, queue, int(count.want)); err != nil {
		return 0, err
	}
	took, err := until(ctx, count.all, func(ctx context.Context) error { return forward(ctx, e.pool, queue, to) })
	if err != nil {
		return 0, fmt.Errorf("forwarder: %w", err)
	}
	return float64(count.want) / took.Seconds(), nil
}

// forwarderTopic is the topic that the forwarder reads.
const forwarderTopic = "bench_forwarder"

func fillQueue(ctx context.Context, pool *pgxpool.Pool, queue wsql.SubscriberConfig, n int) error {
	beginner := wsql.BeginnerFromPgx(pool)
	prepare, err := wsql.NewSubscriber(beginner, queue, watermill.NopLogger{})
	if err != nil {
		return err
	}
	if err := errors.Join(prepare.SubscribeInitialize(forwarderTopic), prepare.Close()); err != nil {
		return err
	}
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		into, err := wsql.NewPublisher(wsql.TxFromPgx(tx), wsql.PublisherConfig{SchemaAdapter: queue.SchemaAdapter}, watermill.NopLogger{})
		if err != nil {
			return err
		}
		enveloped := forwarder.NewPublisher(into, forwarder.PublisherConfig{ForwarderTopic: forwarderTopic})
		for sent := 0; sent < n; sent += 500 {
			messages := make([]*message.Message, 0, 500)
			for range min(500, n-sent) {
				messages = append(messages, message.NewMessage(uuid.NewString(), payload))
			}
			if err := enveloped.Publish(topic, messages...); err != nil {
				return err
			}
		}
		return nil
	})
}

func forward(ctx context.Context, pool *pgxpool.Pool, queue wsql.SubscriberConfig, to message.Publisher) error {
	from, err := wsql.NewSubscriber(wsql.BeginnerFromPgx(pool), queue, watermill.NopLogger{})
	if err != nil {
		return err
	}
	f, err := forwarder.NewForwarder(from, to, watermill.NopLogger{}, forwarder.Config{ForwarderTopic: forwarderTopic, CloseTimeout: time.Second})
	if err != nil {
		return err
	}
	return errors.Join(f.Run(ctx), from.Close())
}
