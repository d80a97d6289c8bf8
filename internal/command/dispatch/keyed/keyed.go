// Package keyed stores the operations of commands as they are enqueued, and detects a reused key.
package keyed

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// AddSQL stores a new operation.
const AddSQL = `
INSERT INTO {schema}.operations (id, scope, type, request, deadline) VALUES ($1::uuid, $2, $3, $4, $5) ON CONFLICT (id) DO NOTHING`

// Batch creates the operations of commands that have a caller's key and are enqueued in the caller's
// transaction.
type Batch struct {
	tx       pgx.Tx
	schema   string
	commands []bus.Command

	secrets map[string][]byte // by tenant, in a store with tenants

	// Set by Check.
	secret   []byte
	keyring  keyring.Finder
	requests map[string][]byte // fingerprints by operation ID
	unseen   []bus.Command
}

// NewBatch returns an empty batch for tx.
func NewBatch(tx pgx.Tx, schema string) *Batch {
	return &Batch{tx: tx, schema: schema, secrets: map[string][]byte{}}
}

// Add adds a command that has a caller's key.
func (k *Batch) Add(c bus.Command) { k.commands = append(k.commands, c) }

// InTenant applies [wire.InTenant] if the store has tenants. It asks the database only if the answer matters.
func (k *Batch) InTenant(ctx context.Context, c bus.Command) (bus.Command, error) {
	tenant := c.Metadata.Tenant
	stored, invalid := wire.InTenant(ctx, c)
	if stored.ID == c.ID && invalid == nil && (tenant == "" || !wire.HasCallerKey(c)) {
		return c, nil
	}
	secret, known := k.secrets[tenant]
	if !known {
		if err := k.tx.QueryRow(ctx, pgsql.Expand(tenantSecretSQL, k.schema), tenant).Scan(&secret); err != nil {
			return c, pgsql.MarkOwn(err)
		}
	}
	if k.secrets[tenant] = secret; secret == nil {
		return c, nil
	}
	return stored, invalid
}

// scope returns the stored scope of c.
func (k *Batch) scope(c bus.Command) string {
	if k.secrets[c.Metadata.Tenant] == nil {
		return c.Scope
	}
	return tenancy.Scope(c.Metadata.Tenant, c.Scope)
}

// Check returns an [*eventstore.ReusedKeyError] if a key belongs to a different command. It writes nothing.
func (k *Batch) Check(ctx context.Context) error {
	if len(k.commands) == 0 {
		return nil
	}
	ids := make([]string, len(k.commands))
	for i, c := range k.commands {
		ids[i] = c.ID.String()
	}
	requests := map[string][]byte{}
	b := &pgx.Batch{}
	b.Queue(pgsql.Expand(`SELECT s.secret FROM {schema}.store s`, k.schema)).QueryRow(func(row pgx.Row) error { return row.Scan(&k.secret) })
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
		secret := k.secrets[c.Metadata.Tenant]
		if secret == nil {
			secret = k.secret
		}
		request, same := wire.RequestOf(secret, c), true
		switch first, seen := requests[ids[i]]; {
		case !seen:
			k.unseen = append(k.unseen, c)
			requests[ids[i]], err = k.keyring.Fingerprint(tenancy.With(ctx, c.Metadata.Tenant), k.tx, k.schema, request)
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

// Record stores the operations of new keys. If a concurrent transaction stored one first, it checks again.
func (k *Batch) Record(ctx context.Context) error {
	if len(k.unseen) == 0 {
		return nil
	}
	slices.SortFunc(k.unseen, func(x, y bus.Command) int { return bytes.Compare(x.ID[:], y.ID[:]) }) // the lock order
	b, add, raced := &pgx.Batch{}, pgsql.Expand(AddSQL, k.schema), false
	for _, c := range k.unseen {
		b.Queue(add, c.ID.String(), k.scope(c), c.Type, k.requests[c.ID.String()], wire.DeadlineOf(c)).Exec(func(tag pgconn.CommandTag) error {
			raced = raced || tag.RowsAffected() == 0
			return nil
		})
	}
	if err := k.tx.SendBatch(ctx, b).Close(); err != nil || !raced {
		return MarkBusy(err)
	}
	return k.Check(ctx)
}

// MarkBusy marks a deadlock, serialization failure or lock timeout as retryable.
func MarkBusy(err error) error {
	if pgsql.IsContention(err) {
		return fmt.Errorf("%w: %w", eventstore.ErrBusy, err)
	}
	return err
}

// tenantSecretSQL returns NULL if the store has no tenants. The outbox refuses a tenant that is not served.
var tenantSecretSQL = `
SELECT CASE WHEN s.tenants THEN coalesce(` + tenantsql.SecretSQL("$1") + `, s.secret) END FROM {schema}.store s`

const requestsSQL = `SELECT o.id::text, o.request FROM {schema}.operations o WHERE o.id = ANY ($1::text[]::uuid[])`
