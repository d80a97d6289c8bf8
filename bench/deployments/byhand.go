package deployments

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/vmihailenco/msgpack/v5"
)

// replayByHand reads the needed columns once, folds them into maps, copies those into tables of the schema public, and
// then builds the indexes. It has no checkpoint, and holds all rows in memory.
func (o order) replayByHand(ctx context.Context, pool *pgxpool.Pool) error {
	switch o.Shape {
	case Indexed, State:
		return replayProfiles(ctx, pool, o.Shape == Indexed)
	case Tenants:
		return replayTenants(ctx, pool)
	case Lists:
		return replayStatements(ctx, pool)
	}
	return replayTotals(ctx, pool, o.names())
}

// stored is an event as the hand-written replay sees it.
type stored struct {
	id    string // with the tenant, if there is one
	at    time.Time
	owner string
	cents int64
}

func readLog(ctx context.Context, pool *pgxpool.Pool, withTime bool, fold func(*stored)) error {
	var e stored
	var stream, typ string
	var data []byte
	columns, targets := "stream_id, type, data", []any{&stream, &typ, &data}
	if withTime {
		columns, targets = columns+", recorded_at", append(targets, &e.at)
	}
	rows, _ := pool.Query(ctx, "SELECT "+columns+" FROM daybook.events ORDER BY position")
	_, err := pgx.ForEachRow(rows, targets, func() error {
		var payload struct {
			Owner string
			Cents int64
		}
		if err := msgpack.Unmarshal(data, &payload); err != nil {
			return err
		}
		e.id, e.owner, e.cents = strings.TrimPrefix(stream, "account-"), payload.Owner, payload.Cents
		if typ == "account.withdrawn" {
			e.cents = -e.cents
		}
		fold(&e)
		return nil
	})
	return err
}

// writeTable creates a table, and copies the rows into the named columns.
func writeTable[S any](ctx context.Context, pool *pgxpool.Pool, table, definition string, columns []string, rows map[string]S, values func(string, S) []any) error {
	if _, err := pool.Exec(ctx, "CREATE TABLE "+table+` (key text COLLATE "C" NOT NULL, cents bigint NOT NULL, `+definition+")"); err != nil {
		return err
	}
	keys := slices.Collect(maps.Keys(rows))
	_, err := pool.CopyFrom(ctx, pgx.Identifier{table}, columns, pgx.CopyFromSlice(len(keys), func(i int) ([]any, error) {
		return values(keys[i], rows[keys[i]]), nil
	}))
	if err != nil {
		return err
	}
	key := strings.Join(columns[:slices.Index(columns, "key")+1], ", ")
	_, err = pool.Exec(ctx, "ALTER TABLE "+table+" ADD PRIMARY KEY ("+key+")")
	return err
}

func replayTotals(ctx context.Context, pool *pgxpool.Pool, tables []string) error {
	views := make([]map[string]totals, len(tables))
	for i := range views {
		views[i] = map[string]totals{}
	}
	err := readLog(ctx, pool, false, func(e *stored) {
		for i, rows := range views {
			rows[e.id] = rows[e.id].add(int64(i+1) * e.cents)
		}
	})
	for i := 0; i < len(views) && err == nil; i++ {
		err = writeTable(ctx, pool, tables[i], "entries bigint NOT NULL", []string{"key", "cents", "entries"}, views[i],
			func(key string, t totals) []any { return []any{key, t.Cents, t.Entries} })
	}
	return err
}

func replayTenants(ctx context.Context, pool *pgxpool.Pool) error {
	rows := map[string]totals{}
	if err := readLog(ctx, pool, false, func(e *stored) { rows[e.id] = rows[e.id].add(e.cents) }); err != nil {
		return err
	}
	return writeTable(ctx, pool, "accounts", `entries bigint NOT NULL, tenant text COLLATE "C" NOT NULL`, []string{"tenant", "key", "cents", "entries"}, rows,
		func(id string, t totals) []any {
			tenant, key, _ := strings.Cut(id, "/")
			return []any{tenant, key, t.Cents, t.Entries}
		})
}

func replayProfiles(ctx context.Context, pool *pgxpool.Pool, indexed bool) error {
	rows := map[string]profile{}
	err := readLog(ctx, pool, false, func(e *stored) {
		p := rows[e.id]
		if p.Cents += e.cents; e.owner != "" {
			p.Owner = e.owner
		}
		rows[e.id] = p
	})
	if err != nil {
		return err
	}
	definition := "owner text NOT NULL"
	if indexed {
		definition += ", _search tsvector GENERATED ALWAYS AS (to_tsvector('simple', owner)) STORED"
	}
	err = writeTable(ctx, pool, "accounts", definition, []string{"key", "cents", "owner"}, rows, func(key string, p profile) []any { return []any{key, p.Cents, p.Owner} })
	if err != nil || !indexed {
		return err
	}
	_, err = pool.Exec(ctx, "CREATE INDEX ON accounts (cents, key); CREATE INDEX ON accounts USING gin (_search)")
	return err
}

func replayStatements(ctx context.Context, pool *pgxpool.Pool) error {
	rows := map[string]statement{}
	if err := readLog(ctx, pool, true, func(e *stored) { rows[e.id] = rows[e.id].add(e.at, e.cents) }); err != nil {
		return err
	}
	return writeTable(ctx, pool, "accounts", "latest jsonb NOT NULL", []string{"key", "cents", "latest"}, rows,
		func(key string, s statement) []any { return []any{key, s.Cents, s.Latest} })
}
