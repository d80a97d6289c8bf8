package messagesql

import (
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// SafeSQL is the WITH query that [InsertSQL] needs. It makes the commit synchronous, so that a message is as durable as an
// event. Doing that in the same statement saves a round trip.
const SafeSQL = `safe AS MATERIALIZED (
  SELECT set_config('synchronous_commit',
                    CASE current_setting('synchronous_commit') WHEN 'off' THEN 'on' ELSE current_setting('synchronous_commit') END, true) AS commit,
         s.partitions, s.tenants FROM {schema}.store s)`

// InsertSQL returns the statement that inserts the rows of [Args]. filter is empty, or is AND with a condition on the row
// u. nextval is called row by row, in array order.
func InsertSQL(filter string) string {
	return `
INSERT INTO {schema}.outbox (first_position, last_position, partition, topic, key, id, type, schema_version, content_type, flags,
                             tenant, correlation_id, causation_id, actor, headers, data)
SELECT m.position, m.position, (CASE WHEN m.owned THEN m.tenant_hash ELSE m.key_hash END)::numeric % m.partitions, m.topic,
       CASE WHEN m.owned THEN m.tenant_key ELSE m.key END, m.id::uuid, m.type, m.schema_version, m.content_type,
       CASE WHEN m.owned THEN m.flags & ~(1 << 25) | (1 << 24) ELSE m.flags END,
       m.tenant, m.correlation_id, m.causation_id, m.actor, m.headers, m.data
  FROM (SELECT nextval('{schema}.log_position') AS position, safe.partitions, safe.tenants AND u.tenant <> '' AS owned, u.*
          FROM safe,
               unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::int[], $6::text[], $7::int[],
                      $8::text[], $9::text[], $10::text[], $11::text[], $12::bytea[], $13::bytea[], $14::text[], $15::text[], $16::text[], $17::boolean[])
               AS u(topic, key, id, type, schema_version, content_type, flags, tenant, correlation_id, causation_id, actor, headers, data, key_hash,
                    tenant_key, tenant_hash, accepted)
         WHERE CASE WHEN safe.tenants THEN {schema}.admits_message(u.tenant, u.accepted IS TRUE) ELSE true END` + filter + `
        OFFSET 0) AS m`
}

// Explain adds the schema and a remedy to an error of [InsertSQL].
func Explain(schema string, err error) error {
	if err != nil {
		return fmt.Errorf("outbox: enqueue in schema %q: %w", schema, addRemedy(tenantsql.Explain(err)))
	}
	return nil
}

// addRemedy explains the PostgreSQL errors whose own text does not help the caller.
func addRemedy(err error) error {
	switch pg, _ := errors.AsType[*pgconn.PgError](err); {
	case pgsql.IsContention(err):
		return fmt.Errorf("%w: %w", eventstore.ErrBusy, err)
	case pgsql.IsMissing(err):
		return fmt.Errorf("no store here: migrate it, or name its schema with outbox.Schema: %w", err)
	case pgsql.Is(err, "23514") && pg.ConstraintName == "": // no table partition covers the position
		return fmt.Errorf("no range for the next position: keep Run of a store running, and run the transaction again: %w", err)
	}
	return err
}
