package pgsql_test

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestNULIsADataErrorInEveryQueryMode(t *testing.T) {
	pool := pgtest.Empty(t)
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		_, err := pool.Exec(t.Context(), "SELECT $1::text", mode, "a\x00b")
		if pgErr, ok := errors.AsType[*pgconn.PgError](err); !ok || pgsql.Code(pgErr) != "22021" {
			t.Errorf("%v: got %v, want it classified as 22021", mode, err)
		}
	}
}
