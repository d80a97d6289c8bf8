package commandadmin

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// CodeCancelled is the code of the failed operation of a cancelled command.
const CodeCancelled = "cancelled"

// HeaderRetried is set on a command that is queued again, by a retry or by a move of its tenant. Its value differs each time.
const HeaderRetried = "daybook-command-retried"

// KeptSQL is true for the operation o of a failed command that is kept.
const KeptSQL = `(o.state = 'failed' AND (SELECT true FROM {schema}.failed_commands f WHERE f.id = o.id) IS NOT NULL)`

// Failure identifies a command that has failed for good.
type Failure struct {
	Position   int64 // in the outbox
	Scope, Key string
	Attempts   int
	// TookEffect means that the handler had an effect that its idempotency key does not record.
	TookEffect bool
}

// Keep copies failed commands from the outbox, or from the table of waiting commands. Call it in the transaction that
// finishes their operations, before their rows are removed from that table.
func (a Admin) Keep(ctx context.Context, failures []Failure) error {
	b, sql := &pgx.Batch{}, pgsql.Expand(keepSQL, a.Schema)
	for _, f := range failures {
		b.Queue(sql, f.Position, f.Scope, f.Key, f.TookEffect, f.Attempts)
	}
	return a.DB.SendBatch(ctx, b).Close()
}

// RemoveExpiry removes the expiry of a saga's failed command, whose ID is its idempotency key in one of the scopes. a.DB
// must be a transaction. Only the SQL function reopen_command may remove an expiry, and it finds the key among the kept
// commands, so the command is listed there for the duration of the call.
func (a Admin) RemoveExpiry(ctx context.Context, id uuid.UUID, scopes []string) error {
	listed, err := a.DB.Exec(ctx, pgsql.Expand(listExpiredSQL, a.Schema), id.String(), scopes)
	if err != nil || listed.RowsAffected() == 0 {
		return err
	}
	if err := a.exec(ctx, `SELECT {schema}.reopen_command($1::uuid)`, id.String()); err != nil {
		return err
	}
	return a.exec(ctx, `DELETE FROM {schema}.failed_commands WHERE id = $1::uuid`, id.String())
}

// listExpiredSQL uses a position that no kept command and no concurrent transaction has.
const listExpiredSQL = `
INSERT INTO {schema}.failed_commands (id, position, scope, idempotency_key, key_used, attempts, recorded_at, key, type, content_type, tenant,
       correlation_id, causation_id, actor, headers, data)
SELECT o.key::uuid, -pg_backend_pid(), o.scope, o.key, false, 0, o.stored_at, '', '', '', '', '', '', '', '', ''
  FROM {schema}.outcomes o WHERE o.scope = ANY ($2::text[]) AND o.key = $1 AND o.kind = 2 LIMIT 1`

// Release removes a command from the failed ones, because its handler has succeeded after all.
func (a Admin) Release(ctx context.Context, id uuid.UUID) error {
	return a.exec(ctx, `DELETE FROM {schema}.failed_commands WHERE id = $1::uuid`, id.String())
}

// SettleRequests stores the results of operators' requests. Call it before removing operations, which hold those results.
func (a Admin) SettleRequests(ctx context.Context) error {
	return a.ServeRequests(ctx, 0, func([]Request) error { return nil })
}

const (
	keptColumns = `id, recorded_at, key, type, content_type, tenant, correlation_id, causation_id, actor, headers, data`

	// keepSQL notes whether the key has a success or a refusal, because the key may expire before an operator looks.
	keepSQL = `
INSERT INTO {schema}.failed_commands (id, position, scope, idempotency_key, key_used, attempts, recorded_at, key, type, content_type, tenant,
       correlation_id, causation_id, actor, headers, data)
SELECT id, $1::bigint, $2::text, $3::text,
       $4::boolean OR EXISTS (SELECT FROM {schema}.outcomes o WHERE o.scope = $2::text AND o.key = $3::text AND o.kind <> 2), $5::int,
       recorded_at, key, type, coalesce(content_type, ''), tenant, correlation_id, causation_id, actor, headers, data
  FROM (SELECT ` + keptColumns + ` FROM {schema}.queued_commands WHERE position = $1::bigint
        UNION ALL
        SELECT ` + keptColumns + ` FROM {schema}.outbox WHERE first_position = $1::bigint AND topic = 'commands' AND data IS NOT NULL LIMIT 1) c
    ON CONFLICT DO NOTHING`
)
