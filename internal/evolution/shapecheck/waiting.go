package shapecheck

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// WaitingCommand is a stored command that has yet to reach its handler.
type WaitingCommand struct {
	// Name is the command's ID. A delayed command has none yet, and is named by its saga and key.
	Name              string
	Type, ContentType string
	Data              []byte
}

// waitingSQL selects each waiting command of the tenant $1, or of all tenants if that is empty. A command can be in the
// outbox, the queue and its saga's table at once. For a delayed command, the type is empty and the data is its saga's state.
var waitingSQL = `
(SELECT DISTINCT ON (m.id) m.id::text, m.type, coalesce(m.content_type, ''), m.data
   FROM (` + eventlog.CommandsSQL("o.id, o.type, o.content_type, o.data, o.tenant", "coalesce("+registry.DispatcherCheckpointSQL+", 0)") + `
         UNION ALL SELECT q.id, q.type, q.content_type, q.data, q.tenant FROM {schema}.queued_commands q) m
  WHERE m.type IS NOT NULL AND $1::text IN ('', m.tenant)
    AND NOT EXISTS (SELECT FROM {schema}.operations o WHERE o.id = m.id AND (o.finished_at IS NOT NULL OR o.deadline < now()))
    AND NOT EXISTS (SELECT FROM {schema}.queued_commands q WHERE q.id = m.id AND q.cancelled)
    AND NOT EXISTS (SELECT FROM {schema}.saga_commands c WHERE c.command = m.id))
UNION ALL
SELECT c.command::text, c.type, c.content_type, c.data ` + sentFrom + `
   AND ($1 = '' OR starts_with(c.key, $1 || '/'))
   AND NOT EXISTS (SELECT FROM {schema}.operations o WHERE o.id = c.command AND o.state IN ('done', 'refused', 'expired'))
UNION ALL
SELECT s.saga || ' ' || s.key, '', '', s.data FROM {schema}.sagas s
 WHERE s.kind = 'after' AND s.ended_at IS NULL AND $1 IN ('', s.tenant)
   AND NOT EXISTS (SELECT FROM {schema}.saga_commands c
                    WHERE (c.saga, c.key, c.run) = (s.saga, s.key, s.run) AND c.state = 'sent' AND NOT c.closed)`

// EachWaitingCommand calls each once for every queued, paused, retrying or delayed command, including those of sagas and
// reactors. tenant, unless empty, selects one. The rows are streamed, so each must not use db.
func EachWaitingCommand(ctx context.Context, db pgsql.DB, schema, tenant string, each func(WaitingCommand) error) error {
	var c WaitingCommand
	rows, _ := db.Query(ctx, pgsql.Expand(waitingSQL, schema), tenant)
	_, err := pgx.ForEachRow(rows, []any{&c.Name, &c.Type, &c.ContentType, &c.Data}, func() error {
		if c.Type != "" {
			return each(c)
		}
		var delayed WaitingCommand
		if eventstore.Msgpack.Unmarshal(c.Data, &delayed) != nil { // restoring the instance reports a malformed state
			return nil
		}
		delayed.Name = c.Name
		return each(delayed)
	})
	if err != nil {
		return fmt.Errorf("read the waiting commands: %w", err)
	}
	return nil
}
