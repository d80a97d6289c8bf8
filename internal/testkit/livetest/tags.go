package livetest

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// InstallTags installs the tags and unique keys of a catalog, and adds them to the stored events.
func InstallTags(t testing.TB, pool *pgxpool.Pool, events *eventstore.Catalog) {
	t.Helper()
	admin := tagadmin.Admin{DB: pool, Schema: pgsql.DefaultSchema, Writers: []tagadmin.Writer{{Events: events}}}
	Check(t, admin.Install(t.Context()))
	Check(t, admin.CatchUp(t.Context(), ""))
}
