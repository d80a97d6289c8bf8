package pgsql_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

func TestExpand(t *testing.T) {
	for schema, want := range map[string]string{"": `"daybook".t`, "My.Shop": `"My.Shop".t`, `a"b`: `"a""b".t`} {
		if got := pgsql.Expand("{schema}.t", schema); got != want {
			t.Errorf("schema %q: got %s, want %s", schema, got, want)
		}
	}
}

func TestLockKeyIsFNV1a(t *testing.T) {
	if got := uint64(pgsql.LockKey("a")); got != 0xaf63dc4c8601ec8c {
		t.Errorf("got %x, want af63dc4c8601ec8c", got)
	}
}

func TestIsMatchesCodesAndClasses(t *testing.T) {
	err := fmt.Errorf("wrapped: %w", &pgconn.PgError{Code: "40P01"})
	if !pgsql.Is(err, "08", "40") || !pgsql.IsContention(err) {
		t.Error("a wrapped deadlock is not recognized")
	}
	if pgsql.IsMissing(err) || pgsql.Is(nil, "40") || pgsql.Is(errors.New("40P01"), "40") {
		t.Error("another error matches")
	}
}
