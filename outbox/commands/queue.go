package commands

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/pg/callertx"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands/internal/wire"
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

// OperationID returns the ID of the command, and of its operation, that is enqueued with a caller's scope and key.
func OperationID(scope, key string) uuid.UUID { return wire.OperationID(scope, key) }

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
	c, err := wire.AssignIdentity(ctx, c)
	if err != nil {
		return uuid.Nil, err
	}
	m, err := wire.Encode(c)
	if err != nil {
		return uuid.Nil, err
	}
	if replay.Active(ctx) {
		return c.ID, nil
	}
	var db pgsql.DB = q.pool
	callerTx := callertx.Writing(ctx)
	if callerTx != nil {
		db = callerTx
	} else if joined.Active(ctx) {
		return uuid.Nil, &eventstore.InvalidError{
			Field: "ctx", Reason: "has a transaction, which a Queue cannot join", Remedy: "call App.Enqueue instead",
		}
	}
	request, err := q.request(ctx, db, c)
	if err != nil {
		return uuid.Nil, err
	}
	fingerprint, err := q.keyring.Fingerprint(ctx, db, q.schema, request)
	if err != nil {
		return uuid.Nil, err
	}
	added := false
	add := func(tx pgx.Tx) error {
		tag, err := tx.Exec(ctx, q.addSQL, c.ID.String(), c.Scope, c.Type, fingerprint, deadlineOf(c))
		if added = tag.RowsAffected() == 1; err != nil || !added {
			return err
		}
		return outbox.Schema(q.schema).Enqueue(ctx, tx, m)
	}
	if callerTx != nil {
		err = markBusy(add(callerTx))
	} else if err = pgx.BeginTxFunc(ctx, q.pool, shortTxOptions(maxIdleInTx), add); err != nil {
		pgsql.ResetIfReadOnly(q.pool, err)
	} else if added {
		q.wake()
	}
	if err != nil {
		return uuid.Nil, err
	}
	if added {
		return c.ID, nil
	}
	var same bool
	if err = db.QueryRow(ctx, q.existingSQL, c.ID.String(), c.Scope).Scan(&same, &fingerprint); same && len(fingerprint) > 0 {
		same, err = request.Matches(fingerprint)
	}
	switch {
	case errors.Is(err, pgx.ErrNoRows): // the operation had finished long ago and was just removed
		return c.ID, nil
	case err != nil:
		return uuid.Nil, err
	case !same:
		return uuid.Nil, &eventstore.ReusedKeyError{Scope: c.Scope, Key: wire.KeyOf(c)}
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
func (q *Queue) request(ctx context.Context, db pgsql.DB, c bus.Command) (personal.Request, error) {
	secret := q.secret.Load()
	if secret == nil {
		secret = new([]byte)
		if err := db.QueryRow(ctx, q.secretSQL).Scan(secret); err != nil {
			return personal.Request{}, err
		}
		q.secret.Store(secret)
	}
	return wire.RequestOf(*secret, c), nil
}

const (
	addSQL = `
INSERT INTO {schema}.operations (id, scope, type, request, deadline) VALUES ($1::uuid, $2, $3, $4, $5) ON CONFLICT (id) DO NOTHING`

	// existingSQL returns an empty request if a dispatcher created the operation.
	existingSQL = `SELECT o.scope = $2, o.request FROM {schema}.operations o WHERE o.id = $1::uuid`

	secretSQL = `SELECT s.secret FROM {schema}.store s`
)

// Schema names the PostgreSQL schema of a store. The zero value means [outbox.DefaultSchema].
type Schema string

// Enqueue calls [Schema.Enqueue] for the store in [outbox.DefaultSchema].
func Enqueue(ctx context.Context, tx pgx.Tx, commands ...bus.Command) error {
	return Schema(outbox.DefaultSchema).Enqueue(ctx, tx, commands...)
}

// Enqueue stores commands in the caller's transaction, so they are executed only if tx commits. Create the commands
// with [bus.Bus.Prepare]. The metadata of ctx is merged into theirs. Commands of one target run in the order in which
// they were enqueued, and commands without a target are unordered. The dispatcher finds them within a second, or at
// once if you call the store's Wake method after the commit.
//
// A command with a key from [bus.WithKey] gets its ID from [OperationID]. Any other command keeps its ID, or gets a new
// one if it has none. Enqueuing the same ID, or the same scope and key, again has no second effect.
//
// Without such a key, Enqueue costs one round trip, and the command has no operation until it finishes. With a key,
// Enqueue costs two more round trips, and the operation can be queried as soon as tx commits. If the key was used for a
// different command, Enqueue returns an [*eventstore.ReusedKeyError]; roll back tx.
//
// An invalid command causes an [*eventstore.InvalidError] and leaves tx usable. After any other error, roll back tx.
// The advice for [outbox.Schema.Enqueue] applies here too.
func (s Schema) Enqueue(ctx context.Context, tx pgx.Tx, commands ...bus.Command) error {
	messages := make([]outbox.Message, len(commands))
	keyed := keyedCommands{tx: tx, schema: cmp.Or(string(s), string(outbox.DefaultSchema))}
	for i, c := range commands {
		c, err := wire.AssignIdentity(ctx, c)
		var m outbox.Message
		if err == nil {
			m, err = wire.Encode(c)
		}
		if err != nil {
			return fmt.Errorf("commands: enqueue %q: %w", c.Type, err)
		}
		messages[i] = m
		if tx != nil && wire.HasCallerKey(c) { // the outbox reports a nil tx
			keyed.commands = append(keyed.commands, c)
		}
	}
	if replay.ActiveIn(ctx, tx) {
		return nil
	}
	err := keyed.check(ctx)
	if err == nil {
		err = outbox.Schema(s).Enqueue(ctx, tx, messages...)
	}
	if err == nil {
		err = keyed.record(ctx)
	}
	if err != nil {
		return fmt.Errorf("commands: enqueue: %w", pgsql.MarkOwn(err))
	}
	return nil
}

// keyedCommands creates the operations of commands that have a caller's key and are enqueued in the caller's
// transaction.
type keyedCommands struct {
	tx       pgx.Tx
	schema   string
	commands []bus.Command

	// Set by check.
	secret   []byte
	keyring  keyring.Finder
	requests map[string][]byte // fingerprints by operation ID
	unseen   []bus.Command
}

// check returns an [*eventstore.ReusedKeyError] if a key belongs to a different command. It writes nothing.
func (k *keyedCommands) check(ctx context.Context) error {
	if len(k.commands) == 0 {
		return nil
	}
	ids := make([]string, len(k.commands))
	for i, c := range k.commands {
		ids[i] = c.ID.String()
	}
	requests := map[string][]byte{}
	b := &pgx.Batch{}
	b.Queue(pgsql.Expand(secretSQL, k.schema)).QueryRow(func(row pgx.Row) error { return row.Scan(&k.secret) })
	b.Queue(pgsql.Expand(requestsSQL, k.schema), ids).Query(func(rows pgx.Rows) error {
		var id string
		var request []byte
		_, err := pgx.ForEachRow(rows, []any{&id, &request}, func() error {
			requests[id] = request
			return nil
		})
		return err
	})
	if err := k.tx.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	k.unseen, k.requests = nil, requests
	for i, c := range k.commands {
		var err error
		request, same := wire.RequestOf(k.secret, c), true
		switch first, seen := requests[ids[i]]; {
		case !seen:
			k.unseen = append(k.unseen, c)
			requests[ids[i]], err = k.keyring.Fingerprint(ctx, k.tx, k.schema, request)
		case len(first) > 0: // an operation that a dispatcher created has no request
			same, err = request.Matches(first)
		}
		if err != nil {
			return err
		} else if !same {
			return &eventstore.ReusedKeyError{Scope: c.Scope, Key: c.Key}
		}
	}
	return nil
}

// record stores the operations of new keys. If a concurrent transaction stored one first, it checks again.
func (k *keyedCommands) record(ctx context.Context) error {
	if len(k.unseen) == 0 {
		return nil
	}
	slices.SortFunc(k.unseen, func(x, y bus.Command) int { return bytes.Compare(x.ID[:], y.ID[:]) }) // the lock order
	b, add, raced := &pgx.Batch{}, pgsql.Expand(addSQL, k.schema), false
	for _, c := range k.unseen {
		b.Queue(add, c.ID.String(), c.Scope, c.Type, k.requests[c.ID.String()], deadlineOf(c)).Exec(func(tag pgconn.CommandTag) error {
			raced = raced || tag.RowsAffected() == 0
			return nil
		})
	}
	if err := k.tx.SendBatch(ctx, b).Close(); err != nil || !raced {
		return markBusy(err)
	}
	return k.check(ctx)
}

// markBusy marks a deadlock, serialization failure or lock timeout as retryable.
func markBusy(err error) error {
	if pgsql.IsContention(err) {
		return fmt.Errorf("%w: %w", eventstore.ErrBusy, err)
	}
	return err
}

const requestsSQL = `SELECT o.id::text, o.request FROM {schema}.operations o WHERE o.id = ANY ($1::text[]::uuid[])`
