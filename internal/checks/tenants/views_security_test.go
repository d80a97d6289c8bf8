package tenants

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// The grants of the manual.
const (
	viewsSQLGrants = `GRANT USAGE ON SCHEMA readmodels TO reader; GRANT SELECT ON ALL TABLES IN SCHEMA readmodels TO reader;
ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT ON TABLES TO reader;`
	viewsReaderGrants = `GRANT USAGE ON SCHEMA daybook TO reader;
GRANT SELECT ON daybook.consumers, daybook.segments, daybook.projection_versions, daybook.projection_pending TO reader;`
)

// viewsRole connects as a new role, which grants calls "reader".
func viewsRole(t *testing.T, owner *pgxpool.Pool, grants string) *pgxpool.Pool {
	t.Helper()
	cfg := owner.Config()
	cfg.ConnConfig.User, cfg.ConnConfig.Password, cfg.MaxConns = "reader "+rand.Text(), rand.Text(), 1
	role := pgsql.Quote(cfg.ConnConfig.User)
	livetest.Exec(t, owner, "CREATE ROLE "+role+" LOGIN PASSWORD '"+cfg.ConnConfig.Password+"';"+strings.ReplaceAll(grants, "TO reader", "TO "+role))
	t.Cleanup(func() { livetest.Exec(t, owner, "DROP OWNED BY "+role+"; DROP ROLE "+role) })
	return livetest.Connect(t, cfg)
}
