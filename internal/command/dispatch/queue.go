package dispatch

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
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/keyed"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/messaging/messagesql"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/store/callertx"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands"
)

// QueueConfig configures a [Queue]. The zero value is ready to use.
type QueueConfig struct {
	// Schema is the PostgreSQL schema of the store. Default: "daybook".
	Schema commands.Schema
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
	pool    *pgxpool.Pool
	schema  string
	writer  *keyed.Writer
	secret  atomic.Pointer[[]byte] // the store's secret, loaded on first use
	keyring keyring.Finder

	hasTenants atomic.Bool // set once the store is known to have tenants
	tenants    tenantsql.Gate

	addSQL, findSQL, existingSQL, secretSQL, unfinishedSQL string
}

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

// Public returns the queue as applications see it.
func (q *Queue) Public() *commands.Queue {
	public := new(commands.Queue)
	*inner.Of(public) = q
	return public
}

// Enqueue implements [commands.Queue.Enqueue].
func (q *Queue) Enqueue(ctx context.Context, c bus.Command) (uuid.UUID, error) {
	id, _, err := q.Add(ctx, c)
	return id, err
}

// Add is [Queue.Enqueue], and also reports whether the command was queued before.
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
