package sqlqueue

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/store/privileges"
)

// grantSubject is the subject of the finding about the queue's tables.
const grantSubject = "sqlqueue"

// OpenGrants implements broker.GrantAuditor. It covers the tables of all topics, and those that topics still lack.
func (d *driver) OpenGrants(ctx context.Context, topics []string) ([]finding.Finding, error) {
	creates := false
	for _, topic := range topics {
		if _, err := d.lookUp(ctx, topic); err != nil {
			return nil, err
		}
		if _, exists := d.known.Load(topic); !exists {
			creates = true
		}
	}
	rows, _ := d.pool.Query(ctx, queueTablesSQL, grantSubject)
	tables, err := pgx.CollectRows(rows, pgx.RowToStructByPos[privileges.Relation])
	if err != nil {
		return nil, err
	}
	if (creates || len(tables) == 0) && !d.cfg.NoCreate {
		tables = append(tables, privileges.Relation{Subject: grantSubject})
	}
	return privileges.FindOpenGrants(ctx, d.pool, tables)
}

const queueTablesSQL = `SELECT $1::text, oid FROM pg_class WHERE relname LIKE 'watermill\_%' AND relkind IN ('r', 'p') AND pg_table_is_visible(oid)`
