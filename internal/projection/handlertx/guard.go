package handlertx

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	inventory "github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Guard stops a projection version before it commits to a table that holds the results of another version.
type Guard struct {
	Build versions.Build
	// Pool must not be the pool of the guarded transactions. It is nil if they also install Build, and so write to the
	// store's own tables.
	Pool *pgxpool.Pool

	claimed sync.Map // tables claimed since Build was read
}

// Check inspects tx after the handlers have returned result. It returns result, or the reason not to commit.
func (g *Guard) Check(ctx context.Context, tx pgx.Tx, result error) error {
	replaying := replay.Active(ctx)
	if g.Build.Claimed == nil && !(replaying && len(g.Build.Tables) > 0) {
		return result
	}
	var tables []Table
	if result == nil {
		tables, result = Written(ctx, tx, g.Build.Store, !replaying)
	} else if replaying {
		tables = collision(tx.Conn().PgConn())
	}
	for _, table := range tables {
		if err := g.allow(ctx, table, replaying); err != nil {
			return err
		}
	}
	return result
}

// collision returns the table whose unique key aborted the transaction. A replay into a table with old rows would fail
// that way and park every event.
func collision(conn *pgconn.PgConn) []Table {
	const uniqueViolation = "23505"
	if last, _ := service.ConnFailures(conn); conn.TxStatus() == 'E' && last != nil && last.Code == uniqueViolation && last.TableName != "" {
		return []Table{{last.SchemaName, last.TableName}}
	}
	return nil
}

func (g *Guard) allow(ctx context.Context, table Table, replaying bool) error {
	b := g.Build
	if len(b.Tables) > 0 && table.Schema == b.Storage() {
		return nil
	}
	if g.Pool == nil && table.Schema == b.Store && slices.ContainsFunc(inventory.Tables(), func(t inventory.Table) bool { return t.Name == table.Name }) {
		return nil
	}
	if len(b.Tables) > 0 && replaying {
		return consumer.Stop(fmt.Errorf("projection: %s would replay events into %s, outside its own tables: "+
			"create that table in Setup and write it without a schema name, or skip the write while projection.Replaying", b.Ref, table))
	}
	if _, ok := g.claimed.Load(table); ok || slices.Contains(b.Claimed, table.String()) {
		return nil
	}
	switch err := versions.Claim(ctx, g.Pool, b.Ref, table.String(), replaying); {
	case errors.Is(err, versions.ErrTableInUse), pgsql.Is(err, pgsql.InsufficientPrivilege):
		return consumer.Stop(fmt.Errorf("projection: %s would count events twice in %s: %w: "+
			"raise Version again and declare Tables, or clear the table in Setup", b.Ref, table, err))
	case err != nil: // no event is at fault
		return fmt.Errorf("%w: claim table %s: %v", eventstore.ErrBusy, table, err)
	}
	g.claimed.Store(table, true)
	return nil
}
