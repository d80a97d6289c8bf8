package handlertx

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// sessionTx sends the queued statements before every other use, which keeps all statements in the handler's order.
type sessionTx struct {
	pgsql.Intercepted
	s         *Session
	savepoint bool // tx is a savepoint that is still open
}

var _ replay.Tx = (*sessionTx)(nil)

func (s *Session) wrap(tx pgx.Tx, savepoint bool) pgx.Tx {
	return &sessionTx{pgsql.Intercepted{Tx: tx, By: s}, s, savepoint}
}

// Use implements [pgsql.Interceptor].
func (s *Session) Use() {
	s.uses++
	s.Flush()
}

// Statement implements [pgsql.Interceptor].
func (s *Session) Statement(sql string, args []any) (string, []any) {
	s.refuseVersions(sql)
	return s.tagged(sql), args
}

// tagged appends the session's tag to sql. It leaves a single word unchanged, because that is the name of a prepared
// statement.
func (s *Session) tagged(sql string) string {
	if s.tag == "" || !strings.ContainsAny(sql, " \t\n") {
		return sql
	}
	return sql + s.tag
}

func (t *sessionTx) flushed() pgx.Tx {
	t.s.Use()
	return t.Tx
}

// ReplaysEvents reports whether the session replays old events; see [replay.ActiveIn].
func (t *sessionTx) ReplaysEvents() bool { return t.s.Moved || replay.Active(t.s.ctx) }

func (t *sessionTx) Begin(ctx context.Context) (pgx.Tx, error) {
	sp, err := t.flushed().Begin(ctx)
	if err != nil {
		return nil, err
	}
	return t.s.wrap(sp, true), nil
}

func (t *sessionTx) Commit(ctx context.Context) error {
	t.savepoint = false
	return t.flushed().Commit(ctx)
}

func (t *sessionTx) Rollback(ctx context.Context) error {
	if t.savepoint { // Begin has sent everything that was queued before it
		t.s.discard()
	}
	t.savepoint = false
	return t.Tx.Rollback(ctx)
}

func (t *sessionTx) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error) {
	if t.s.tag != "" && len(table) == 1 { // pgx caches the column types by table name, and COPY refuses a confined view
		const schemaSQL = `SELECT rtrim(n.nspname, '$') FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = $1::text::regclass`
		var schema string
		if err := t.flushed().QueryRow(ctx, schemaSQL, table.Sanitize()).Scan(&schema); err != nil {
			return 0, err
		}
		table = pgx.Identifier{schema, table[0]}
	}
	return t.flushed().CopyFrom(ctx, table, columns, rows)
}

func (t *sessionTx) Prepare(ctx context.Context, name, sql string) (*pgconn.StatementDescription, error) {
	return t.flushed().Prepare(ctx, name, sql)
}
