package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/keyed"
	"github.com/daybook-go/daybook/internal/command/wire"
	"github.com/daybook-go/daybook/internal/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/messaging/messagesql"
	"github.com/daybook-go/daybook/internal/pg/callertx"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox"
)

// QueueConfig configures a [Queue]. The zero value is ready to use.
type QueueConfig struct {
	// Schema is the PostgreSQL schema of the store. Default: [outbox.DefaultSchema].
	Schema Schema
	// Wake is called after each commit that stores commands, so that a dispatcher starts them at once. Pass the store's
	// Wake method. Without it, the dispatcher finds them within a second.
	Wake func()
	// PoolHookIgnoresCaller lets concurrent calls share a commit although the pool has a PrepareConn or BeforeAcquire
	// hook. It makes the same promise as the field of postgres.Config. Default false.
	PoolHookIgnoresCaller bool
}

// Queue stores commands for a [Dispatcher] and reports their status. It implements [bus.Operations], is safe for
// concurrent use, and needs no closing.
type Queue struct {
	//lint:ignore U1000 package keydetail calls its promoted methods
	repeatReader

	pool    *pgxpool.Pool
	schema  string
	writer  *keyed.Writer
	secret  atomic.Pointer[[]byte] // the store's secret, loaded on first use
	keyring keyring.Finder

	hasTenants atomic.Bool // set once the store is known to have tenants
	tenants    tenantsql.Gate

	addSQL, findSQL, existingSQL, secretSQL, unfinishedSQL string
}

// repeatReader lets Queue embed a keydetail.RepeatReader without exporting the field.
type repeatReader = keydetail.RepeatReader

var (
	_ bus.Operations        = (*Queue)(nil)
	_ keydetail.RepeatQueue = (*Queue)(nil)
)

// NewQueue returns a queue that uses pool. It does not access the database, and the queue never closes pool.
func NewQueue(pool *pgxpool.Pool, cfg QueueConfig) (*Queue, error) {
	if pool == nil {
		return nil, errors.New("commands: new queue: pool is nil: pass the pool of the store's database")
	}
	q := &Queue{pool: pool, schema: cmp.Or(string(cfg.Schema), pgsql.DefaultSchema)}
	q.writer = keyed.NewWriter(pool, q.schema, cfg.Wake, cfg.PoolHookIgnoresCaller)
	expand := func(sql string) string { return pgsql.Expand(sql, q.schema) }
	q.addSQL, q.findSQL, q.existingSQL, q.secretSQL = expand(keyed.AddSQL), expand(findSQL), expand(existingSQL), expand(secretSQL)
	q.unfinishedSQL = expand(unfinishedSQL)
	return q, nil
}

// OperationID returns the ID of the command, and of its operation, that is enqueued with a caller's scope and key. A
// store with tenants derives the stored ID from it and the tenant; [Queue.Operation] accepts both.
func OperationID(scope, key string) uuid.UUID { return keydetail.OperationID(scope, key) }

// Enqueue stores a command and its operation, in state accepted, and commits them. It returns the
// operation's ID. Create the command with [bus.Bus.Prepare]. A command with a key from [bus.WithKey] gets its ID from
// [OperationID], and any other command keeps its own. An invalid command causes an [*eventstore.InvalidError].
//
// A new command costs one round trip, or two if the server has synchronous standbys. Concurrent calls share a commit,
// but each has its own result. They share none if the pool has a PrepareConn or BeforeAcquire hook.
//
// Enqueue is idempotent for as long as the operation is retained. If the same ID, or the same scope and key, was
// enqueued before, it stores nothing and returns the first ID. If that command had a different type or data, it returns
// an [*eventstore.ReusedKeyError]. A failed call is therefore safe to retry, provided that the command has an ID or a
// key. After [eventstore.ErrUnconfirmed], the command may or may not be stored.
//
// In a store with tenants, the command's tenant must be served, and must be that of ctx if ctx has one. An ID from
// [bus.WithID] is then unique only within the tenant, so the operation and the reply get an ID that is derived from it.
//
// A deadline of ctx limits this call, not the command.
func (q *Queue) Enqueue(ctx context.Context, c bus.Command) (uuid.UUID, error) {
	id, _, err := q.Add(ctx, c)
	return id, err
}

// Add is [Queue.Enqueue], and also reports whether the command was queued before. It exists for package daybook.
//
// Deprecated: It only connects Daybook's packages. Use [Queue.Enqueue].
func (q *Queue) Add(ctx context.Context, c bus.Command) (id uuid.UUID, repeated bool, err error) {
	if invalid := keydetail.InvalidOf(&c); invalid != nil {
		id, err = q.firstOperation(ctx, c, invalid)
		return id, err == nil, err
	}
	call := q.beginCall(ctx, "enqueue")
	id, repeated, err = q.enqueue(ctx, c)
	keydetail.NoteWrite(ctx, err)
	endCall(ctx, call, pgsql.MarkOwn(err))
	if err != nil {
		return uuid.Nil, false, fmt.Errorf("commands: enqueue %q: %w", c.Type, pgsql.MarkOwn(err))
	}
	return id, repeated, nil
}

func (q *Queue) enqueue(ctx context.Context, c bus.Command) (_ uuid.UUID, repeated bool, _ error) {
	c, err := wire.AssignIdentity(ctx, c)
	if err != nil {
		return uuid.Nil, false, err
	}
	m, err := wire.Encode(c)
	if err != nil {
		return uuid.Nil, false, err
	}
	if replay.Active(ctx) {
		return c.ID, false, nil
	}
	if err := keydetail.CheckFence(ctx); err != nil {
		return uuid.Nil, false, err
	}
	var db pgsql.DB = q.pool
	callerTx := callertx.Writing(ctx)
	if callerTx != nil {
		db = callerTx
	} else if joined.Active(ctx) {
		return uuid.Nil, false, &eventstore.InvalidError{
			Field: "ctx", Reason: "has a transaction, which a Queue cannot join", Remedy: "call App.Enqueue instead",
		}
	}
	tenant, secret, err := q.admit(ctx, db, c.Metadata.Tenant)
	if err == nil && tenant != "" {
		if c, err = wire.InTenant(ctx, c); err == nil {
			m, err = wire.Encode(c)
		}
	}
	if err != nil {
		return uuid.Nil, false, err
	}
	request, scope := wire.RequestOf(secret, c), tenancy.Scope(tenant, c.Scope)
	fingerprint, err := q.keyring.Fingerprint(tenancy.With(ctx, tenant), db, q.schema, request)
	if err != nil {
		return uuid.Nil, false, err
	}
	var added bool
	operation := keyed.Operation{Scope: scope, Request: fingerprint, Deadline: wire.DeadlineOf(c)}
	if callerTx != nil {
		added, err = q.addInTx(ctx, callerTx, operation, m)
	} else {
		added, err = q.add(ctx, operation, m)
	}
	if err != nil {
		return uuid.Nil, false, err
	}
	if added {
		return c.ID, false, nil
	}
	var same bool
	if err = db.QueryRow(ctx, q.existingSQL, c.ID.String(), scope).Scan(&same, &fingerprint); same && len(fingerprint) > 0 {
		same, err = request.Matches(fingerprint)
	}
	switch {
	case errors.Is(err, pgx.ErrNoRows): // the operation had finished long ago and was just removed
		return c.ID, true, nil
	case err != nil:
		return uuid.Nil, false, err
	case !same:
		return uuid.Nil, false, &eventstore.ReusedKeyError{Scope: c.Scope, Key: wire.KeyOf(c)}
	}
	return c.ID, true, nil
}

// add stores a command and its operation, and commits. It reports false if the operation exists.
func (q *Queue) add(ctx context.Context, o keyed.Operation, m outbox.Message) (added bool, _ error) {
	rows, err := messagesql.Prepare(service.TelemetryOf(ctx, q.pool, q.schema).Inject(ctx), messagesql.Message(m))
	if err != nil {
		return false, err
	}
	if err := q.keyring.Seal(ctx, q.pool, q.schema, messagesql.Envelopes(rows)...); err != nil {
		return false, err
	}
	return q.writer.Add(ctx, o, rows[0])
}

// addInTx is add for the caller's transaction, which the caller commits.
func (q *Queue) addInTx(ctx context.Context, tx pgx.Tx, o keyed.Operation, m outbox.Message) (added bool, _ error) {
	tag, err := tx.Exec(ctx, q.addSQL, m.ID.String(), o.Scope, m.Type, o.Request, o.Deadline)
	if err != nil {
		return false, keyed.MarkBusy(err)
	}
	if tag.RowsAffected() == 0 {
		return false, pgsql.AwaitStandbys(ctx, tx)
	}
	return true, outbox.Schema(q.schema).Enqueue(ctx, tx, m)
}

// admit returns the tenant if the store serves it, or "" if the store has no tenants. Requests are hashed with the
// secret, so that readers of the table cannot guess their content.
func (q *Queue) admit(ctx context.Context, db pgsql.DB, tenant string) (string, []byte, error) {
	secret := q.secret.Load()
	if secret == nil {
		secret = new([]byte)
		var tenants bool
		if err := db.QueryRow(ctx, q.secretSQL).Scan(secret, &tenants); err != nil {
			return "", nil, err
		}
		q.hasTenants.CompareAndSwap(false, tenants)
		q.secret.Store(secret)
	}
	if !q.hasTenants.Load() {
		return "", *secret, nil
	}
	own, err := q.tenants.Admit(ctx, tenantsql.Table{DB: db, Schema: q.schema}, tenant)
	return tenant, own, err
}

const (
	// existingSQL returns an empty request if a dispatcher created the operation.
	existingSQL = `SELECT o.scope = $2, o.request FROM {schema}.operations o WHERE o.id = $1::uuid`

	unfinishedSQL = `SELECT EXISTS (SELECT FROM {schema}.operations o WHERE o.id = $1::uuid AND o.finished_at IS NULL)`

	secretSQL = `SELECT s.secret, s.tenants FROM {schema}.store s`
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
	batch := keyed.NewBatch(tx, cmp.Or(string(s), string(outbox.DefaultSchema)))
	for i, c := range commands {
		c, err := wire.AssignIdentity(ctx, c)
		var m outbox.Message
		if err == nil && tx != nil && !replay.ActiveIn(ctx, tx) {
			c, err = batch.InTenant(ctx, c)
		}
		if err == nil {
			m, err = wire.Encode(c)
		}
		if err != nil {
			return fmt.Errorf("commands: enqueue %q: %w", c.Type, err)
		}
		messages[i] = m
		if tx != nil && wire.HasCallerKey(c) { // the outbox reports a nil tx
			batch.Add(c)
		}
	}
	if replay.ActiveIn(ctx, tx) {
		return nil
	}
	err := batch.Check(ctx)
	if err == nil {
		err = outbox.Schema(s).Enqueue(ctx, tx, messages...)
	}
	if err == nil {
		err = batch.Record(ctx)
	}
	if err != nil {
		return fmt.Errorf("commands: enqueue: %w", pgsql.MarkOwn(err))
	}
	return nil
}
