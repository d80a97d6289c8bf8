package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/outbox"
)

// QueueConfig configures a [Queue]. The zero value is ready to use.
type QueueConfig struct {
	// Schema is the PostgreSQL schema of the store. Default: [outbox.DefaultSchema].
	Schema Schema
	// Wake is called after each command is stored, so that a dispatcher starts it at once. Pass the store's Wake
	// method. Without it, the dispatcher finds the command within a second.
	Wake func()
}

// Queue stores commands for a [Dispatcher] and reports their status. It implements [bus.Operations], is safe for
// concurrent use, and needs no closing.
type Queue struct {
	pool    *pgxpool.Pool
	schema  string
	wake    func()
	secret  atomic.Pointer[[]byte] // the store's secret, loaded on first use
	keyring keyring.Finder

	addSQL, findSQL, existingSQL, secretSQL string
}

var _ bus.Operations = (*Queue)(nil)

// NewQueue returns a queue that uses pool. It does not access the database, and the queue never closes pool.
func NewQueue(pool *pgxpool.Pool, cfg QueueConfig) (*Queue, error) {
	if pool == nil {
		return nil, errors.New("commands: new queue: pool is nil: pass the pool of the store's database")
	}
	q := &Queue{pool: pool, schema: cmp.Or(string(cfg.Schema), pgsql.DefaultSchema), wake: cfg.Wake}
	if q.wake == nil {
		q.wake = func() {}
	}
	expand := func(sql string) string { return pgsql.Expand(sql, q.schema) }
	q.addSQL, q.findSQL, q.existingSQL, q.secretSQL = expand(addSQL), expand(findSQL), expand(existingSQL), expand(secretSQL)
	return q, nil
}

var operationNamespace = uuid.NewSHA1(uuid.NameSpaceURL, []byte("urn:daybook:operations"))

// OperationID returns the ID of the command, and of its operation, that is enqueued with a caller's scope and key.
func OperationID(scope, key string) uuid.UUID {
	return uuid.NewSHA1(operationNamespace, fmt.Appendf(nil, "%d:%s%s", len(scope), scope, key))
}

// Enqueue stores a command and its operation, in state accepted, in a transaction of its own. It returns the
// operation's ID. Create the command with [bus.Bus.Prepare]. A command with a key from [bus.WithKey] gets its ID from
// [OperationID], and any other command keeps its own. An invalid command causes an [*eventstore.InvalidError].
//
// Enqueue is idempotent for as long as the operation is retained. If the same ID, or the same scope and key, was
// enqueued before, it stores nothing and returns the first ID. If that command had a different type or data, it returns
// an [*eventstore.ReusedKeyError]. A failed call is therefore safe to retry, provided that the command has an ID or a
// key.
//
// A deadline of ctx limits this call, not the command.
func (q *Queue) Enqueue(ctx context.Context, c bus.Command) (uuid.UUID, error) {
	id, err := q.enqueue(ctx, c)
	if err != nil {
		return uuid.Nil, fmt.Errorf("commands: enqueue %q: %w", c.Type, pgsql.MarkOwn(err))
	}
	return id, nil
}

func (q *Queue) enqueue(ctx context.Context, c bus.Command) (uuid.UUID, error) {
	c, err := assignIdentity(ctx, c)
	if err != nil {
		return uuid.Nil, err
	}
	m, err := encodeCommand(c)
	if err != nil {
		return uuid.Nil, err
	}
	if replay.Active(ctx) {
		return c.ID, nil
	}
	request, err := q.request(ctx, c)
	if err != nil {
		return uuid.Nil, err
	}
	fingerprint, err := q.keyring.Fingerprint(ctx, q.pool, q.schema, request)
	if err != nil {
		return uuid.Nil, err
	}
	added := false
	err = pgx.BeginTxFunc(ctx, q.pool, shortTxOptions(maxIdleInTx), func(tx pgx.Tx) error {
		tag, err := tx.Exec(ctx, q.addSQL, c.ID.String(), c.Scope, c.Type, fingerprint, deadlineOf(c))
		if added = tag.RowsAffected() == 1; err != nil || !added {
			return err
		}
		return outbox.Schema(q.schema).Enqueue(ctx, tx, m)
	})
	if err != nil {
		pgsql.ResetIfReadOnly(q.pool, err)
		return uuid.Nil, err
	}
	if added {
		q.wake()
		return c.ID, nil
	}
	var same bool
	if err = q.pool.QueryRow(ctx, q.existingSQL, c.ID.String(), c.Scope).Scan(&same, &fingerprint); same && len(fingerprint) > 0 {
		same, err = request.Matches(fingerprint)
	}
	switch {
	case errors.Is(err, pgx.ErrNoRows): // the operation had finished long ago and was just removed
		return c.ID, nil
	case err != nil:
		return uuid.Nil, err
	case !same:
		return uuid.Nil, &eventstore.ReusedKeyError{Scope: c.Scope, Key: keyOf(c)}
	}
	return c.ID, nil
}

// deadlineOf returns nil for a command without a deadline.
func deadlineOf(c bus.Command) *time.Time {
	if c.Deadline.IsZero() {
		return nil
	}
	return &c.Deadline
}

// request returns the command's content for hashing. The hash is keyed with the store's secret, so that readers of the
// table cannot guess the content.
func (q *Queue) request(ctx context.Context, c bus.Command) (personal.Request, error) {
	secret := q.secret.Load()
	if secret == nil {
		secret = new([]byte)
		if err := q.pool.QueryRow(ctx, q.secretSQL).Scan(secret); err != nil {
			return personal.Request{}, err
		}
		q.secret.Store(secret)
	}
	return requestOf(*secret, c), nil
}

const (
	addSQL = `
INSERT INTO {schema}.operations (id, scope, type, request, deadline) VALUES ($1::uuid, $2, $3, $4, $5) ON CONFLICT (id) DO NOTHING`

	// existingSQL returns an empty request if a dispatcher created the operation.
	existingSQL = `SELECT o.scope = $2, o.request FROM {schema}.operations o WHERE o.id = $1::uuid`

	secretSQL = `SELECT s.secret FROM {schema}.store s`
)
