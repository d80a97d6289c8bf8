package tenants

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// newDatabase returns a database whose tenants and keys are cached only briefly. TestStoreSeparatesTenants keeps the
// real cache time of tenants, and the erasure tests in e2e keep the real lease of keys.
func newDatabase(t *testing.T) *pgxpool.Pool {
	t.Helper()
	return pgtest.New(t, pgtest.WithShortCaches())
}
