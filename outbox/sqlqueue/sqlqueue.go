// Package sqlqueue connects Daybook to PostgreSQL tables in the format of watermill-sql. Pass the broker to
// App.Publish, App.Subscribe or App.Inbox:
//
//	broker, err := sqlqueue.New("postgres://localhost/queue", sqlqueue.Config{})
//	if err != nil {
//		return err
//	}
//	defer broker.Close()
//	app.Publish("orders", broker)
//
// A topic is the table watermill_<topic>. Rows are never deleted. A message is delivered once all earlier transactions
// of its server have ended.
//
// A handler that passes a message's context to watermill-sql's TxFromContext gets a transaction on the queue's
// database. It commits with the acknowledgement.
//
// The format orders messages by transaction ID. After a dump is restored into another cluster, the first publisher or
// subscriber with SELECT and UPDATE on a topic's two tables renumbers them. Other users get an error until then.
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
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/outbox"
)

// Config configures [New]. The zero value works.
type Config struct {
	// Configure changes the settings of the two pools, for publishers and for subscribers.
	Configure func(*pgxpool.Config)
	// NoCreate makes a missing table an error.
	NoCreate bool
	// AllowDataLoss permits unlogged tables and synchronous_commit=off. Set it only if all consumers are subscriptions,
	// which recover lost messages from the outbox.
	AllowDataLoss bool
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
	client := broker.Dial("sqlqueue", Classify, func(context.Context) (broker.Driver, error) { return open(settings.Copy(), cfg) })
	client.Batch = maxBatch
	client.HasGrants = true
	return client, nil
}

// maxBatch is the number of messages that a relay may insert with one statement. Each number up to it is another
// prepared statement.
const maxBatch = 64

// schema allows payloads that are not JSON.
var schema = sql.DefaultPostgreSQLSchema{GeneratePayloadType: func(string) string { return "BYTEA" }}

// leaveTimeout is how long a subscription that ends, or a pool that closes, may wait for the server.
const leaveTimeout = time.Second

type driver struct {
	tableNames
	cfg     Config
	readers *pgxpool.Pool // separate, because a subscriber holds a connection while it waits for an acknowledgement
	checks  broker.Checks

	lifetime   context.Context // of all connections
	disconnect context.CancelFunc
	repairs    *broker.Calls
}

func open(settings *pgxpool.Config, cfg Config) (broker.Driver, error) {
	d := &driver{tableNames: tableNames{creating: make(chan struct{}, 1)}, cfg: cfg, repairs: broker.NewCalls(1)}
	d.lifetime, d.disconnect = context.WithCancel(context.Background())
	settings.ConnConfig.DialFunc = broker.DialUntil(d.lifetime, settings.ConnConfig.DialFunc)
	var err error
	if d.pool, err = pgsql.NewPool(context.Background(), settings); err != nil {
		return nil, err
	}
	if d.readers, err = pgsql.NewPool(context.Background(), settings); err != nil {
		d.pool.Close()
		return nil, err
	}
	return d, nil
}

func (d *driver) Publish(ctx context.Context, topic string, messages []*message.Message) error {
	name, err := d.ensureTables(ctx, topic)
	if err == nil {
		err = d.insert(ctx, topic, name, messages)
	}
	if pgsql.IsMissing(err) && !d.cfg.NoCreate {
		d.known.Delete(topic)
		return fmt.Errorf("the table was dropped: %v", err) // not wrapped: the next attempt creates it
	}
	return err
}

func (d *driver) insert(ctx context.Context, topic, name string, messages []*message.Message) error {
	// The check is repeated, because the database can move to another cluster while a publisher runs.
	if err := d.checks.Run(name, 5*time.Second, func() error {
		losses, err := d.checkTables(ctx, name)
		d.checks.Warn(topic, losses)
		return err
	}); err != nil {
		return err
	}
	insert, err := schema.InsertQuery(sql.InsertQueryParams{Topic: name, Msgs: messages})
	if err != nil {
		return err
	}
	if !d.cfg.AllowDataLoss {
		insert.Query = durableSQL + insert.Query + " RETURNING (SELECT count(*) FROM durable), " + pgsql.ShowWarningsSQL
	}
	_, err = pgsql.ReadCommitted(d.pool).Exec(ctx, insert.Query, insert.Args...)
	return err
}

// durableSQL makes the commit wait for the disk, whatever the default of the server or role is.
const durableSQL = `WITH durable AS MATERIALIZED (SELECT set_config('synchronous_commit', 'local', true) WHERE current_setting('synchronous_commit') = 'off') `

// ensureTables creates the tables of a topic if they are missing, and returns the name that they use. Existing tables
// need no permission to create.
func (d *driver) ensureTables(ctx context.Context, topic string) (string, error) {
	name, err := d.lookUp(ctx, topic)
	if _, exists := d.known.Load(topic); exists || err != nil || d.cfg.NoCreate {
		return name, err
	}
	if name, err = d.create(ctx, topic, func(name string) error { return d.createTables(ctx, name) }); err != nil {
		return "", fmt.Errorf("create tables: %w", err)
	}
	d.known.Store(topic, name)
	return name, nil
}

// createTables creates the tables that are missing. It succeeds without the offsets table if the user may not create
// it, because only durable subscribers need that table.
func (d *driver) createTables(ctx context.Context, name string) error {
	messages, err := schema.SchemaInitializingQueries(sql.SchemaInitializingQueriesParams{Topic: name})
	if err != nil {
		return err
	}
	offsets, err := sql.DefaultPostgreSQLOffsetsAdapter{}.SchemaInitializingQueries(sql.OffsetsSchemaInitializingQueriesParams{Topic: name})
	if err != nil {
		return err
	}
	b := &pgx.Batch{}
	for _, q := range append(messages, offsets...) {
		b.Queue(q.Query, q.Args...)
	}
	if err = d.pool.SendBatch(ctx, b).Close(); pgsql.Is(err, pgsql.InsufficientPrivilege) {
		var exists bool
		if d.pool.QueryRow(ctx, "SELECT to_regclass($1) IS NOT NULL", messagesTable(name)).Scan(&exists) == nil && exists {
			return nil
		}
	}
	return err
}

func (d *driver) Close() error {
	defer time.AfterFunc(leaveTimeout, d.disconnect).Stop() // pgx waits 15 s for each interrupted connection
	d.readers.Close()
	d.pool.Close()
	d.disconnect()
	d.repairs.Wait()
	return nil
}

// Classify reports whether a publish error is caused by the message, is transient, or is caused by the environment.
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
	case class == "22", class == "23", class == "54": // a data exception, a constraint violation or a program limit
		return eventstore.Permanent
	case pg.Code == "42P01": // the topic has no table
		return eventstore.Permanent
	case class == "40": // a deadlock or serialization failure
		return eventstore.Transient
	}
	return eventstore.Environment // shutting down, read only, full, rights, …
}
