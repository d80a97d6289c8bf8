// Package sqlqueue connects Daybook to PostgreSQL tables in the format of watermill-sql.
//
//	broker, err := sqlqueue.New("postgres://localhost/queue", sqlqueue.Config{})
//	defer broker.Close()
//	app.Publish("orders", broker) // or pass it to outbox.NewRelay, outbox.NewSubscription or inbox.New
//
// A topic is the table watermill_<topic>. Rows are never deleted. Prefer a server other than the event store's: durable
// subscribers hold a transaction open until their batch is acknowledged.
package sqlqueue

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/broker"
	"github.com/daybook-go/daybook/internal/pgsql"
	"github.com/daybook-go/daybook/outbox"
)

// Config configures [New]. The zero value works.
type Config struct {
	// Configure changes the settings of the two pools, for publishers and for subscribers.
	Configure func(*pgxpool.Config)
	// NoCreate makes a missing table an error.
	NoCreate bool
}

// New returns a broker that connects on first use. url is a connection string for [pgxpool.ParseConfig], which also
// sets credentials, TLS (sslmode, sslrootcert) and pool_max_conns.
func New(url string, cfg Config) (outbox.Broker, error) {
	settings, err := pgxpool.ParseConfig(url)
	if file, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, fmt.Errorf("sqlqueue: %w", file)
	}
	// pgx cannot find the password in a malformed string to redact it.
	if err != nil || strings.Index(settings.ConnConfig.Host, "@") > 0 {
		return nil, errors.New("sqlqueue: invalid URL: use postgres://user:password@host:port/database, " +
			"check its parameters, and percent-encode special characters")
	}
	if cfg.Configure != nil {
		cfg.Configure(settings)
	}
	return broker.New("sqlqueue", Classify, func() (broker.Driver, error) {
		writers, err := pgxpool.NewWithConfig(context.Background(), settings.Copy())
		if err != nil {
			return nil, err
		}
		readers, err := pgxpool.NewWithConfig(context.Background(), settings.Copy())
		if err != nil {
			writers.Close()
			return nil, err
		}
		return &driver{tableNames{pool: writers}, readers, cfg.NoCreate}, nil
	}), nil
}

// schema allows payloads that are not JSON.
var schema = sql.DefaultPostgreSQLSchema{GeneratePayloadType: func(string) string { return "BYTEA" }}

type driver struct {
	tableNames
	readers  *pgxpool.Pool // separate, because a subscriber holds a connection while it waits for an acknowledgement
	noCreate bool
}

func (d *driver) Publish(ctx context.Context, topic string, messages []*message.Message) error {
	name, err := d.ensureTables(ctx, topic)
	if err != nil {
		return err
	}
	insert, err := schema.InsertQuery(sql.InsertQueryParams{Topic: name, Msgs: messages})
	if err != nil {
		return err
	}
	if _, err = d.pool.Exec(ctx, insert.Query, insert.Args...); pgsql.IsMissing(err) && !d.noCreate {
		d.known.Delete(topic)
		return fmt.Errorf("the table was dropped: %v", err) // not wrapped: the next attempt creates it
	}
	return err
}

// ensureTables returns the name of a topic. It needs the permission to create tables only if they are missing.
func (d *driver) ensureTables(ctx context.Context, topic string) (string, error) {
	name, err := d.lookUp(ctx, topic)
	if _, exists := d.known.Load(topic); exists || err != nil || d.noCreate {
		return name, err
	}
	s, err := newSubscriber(d.pool, "", sql.DefaultPostgreSQLOffsetsAdapter{})
	if err != nil {
		return "", err
	}
	if name, err = d.create(ctx, topic, s.SubscribeInitialize); err != nil {
		return "", fmt.Errorf("create tables: %w", err)
	}
	d.known.Store(topic, name)
	return name, nil
}

func (d *driver) Subscribe(ctx context.Context, topic string, durable *string) (broker.Receiver, error) {
	d.known.Delete(topic) // the tables may have been dropped
	name, err := d.ensureTables(ctx, topic)
	if err != nil {
		return nil, err
	}
	var s *sql.Subscriber
	if durable != nil {
		s, err = newSubscriber(d.readers, *durable, sql.DefaultPostgreSQLOffsetsAdapter{})
	} else {
		var from memoryOffsets
		if err = d.pool.QueryRow(ctx, `SELECT pg_snapshot_xmax(pg_current_snapshot())::text`).Scan(&from.transaction); err == nil {
			s, err = newSubscriber(d.readers, "", &from)
		}
	}
	if err != nil {
		return nil, err
	}
	return broker.Forward(ctx, s, name)
}

func newSubscriber(pool *pgxpool.Pool, group string, offsets sql.OffsetsAdapter) (*sql.Subscriber, error) {
	return sql.NewSubscriber(sql.BeginnerFromPgx(pool), sql.SubscriberConfig{
		ConsumerGroup: group, SchemaAdapter: schema, OffsetsAdapter: offsets,
		PollInterval: 50 * time.Millisecond, ResendInterval: 100 * time.Millisecond, RetryInterval: 250 * time.Millisecond,
	}, nil)
}

// memoryOffsets holds the position of one subscriber that is not durable, so that it leaves no row behind.
type memoryOffsets struct {
	sql.DefaultPostgreSQLOffsetsAdapter
	offset      int64
	transaction string
}

func (*memoryOffsets) BeforeSubscribingQueries(sql.BeforeSubscribingQueriesParams) ([]sql.Query, error) {
	return nil, nil
}

func (m *memoryOffsets) NextOffsetQuery(sql.NextOffsetQueryParams) (sql.Query, error) {
	const query = `SELECT $1::bigint AS offset_acked, $2::text::xid8 AS last_processed_transaction_id`
	return sql.Query{Query: query, Args: []any{m.offset, m.transaction}}, nil
}

func (m *memoryOffsets) AckMessageQuery(p sql.AckMessageQueryParams) (sql.Query, error) {
	m.offset, m.transaction = p.LastRow.Offset, fmt.Sprint(p.LastRow.ExtraData["transaction_id"])
	return sql.Query{Query: "SELECT"}, nil
}

func (d *driver) Close() error {
	d.readers.Close()
	d.pool.Close()
	return nil
}

// Classify classifies a publish error.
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
	case class == "40": // a deadlock or serialization failure
		return eventstore.Transient
	}
	return eventstore.Environment // shutting down, read only, full, rights, …
}
