package projection

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestSearchIsAddedToAReplicatedViewOnlyIfItStaysWritable(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	old := searchedBooks()
	old.Search = nil
	w := newFixture(t, old)
	table := "readmodels." + old.Name + "_v1"
	livetest.Exec(t, w.pool, "ALTER TABLE "+table+" REPLICA IDENTITY FULL; CREATE PUBLICATION feed FOR TABLE "+table)
	v := searchedBooks()
	v.Version = 2

	if livetest.QueryValue[bool](t, w.pool, "SELECT current_setting('server_version_num')::int >= 180000") {
		const remedy = "ALTER PUBLICATION feed SET (publish_generated_columns = stored)"
		if err := Install(t.Context(), w.pool, v); err == nil || !strings.Contains(err.Error(), remedy) {
			t.Fatalf("got %v, want the remedy %s", err, remedy)
		}
		livetest.Exec(t, w.pool, remedy)
	}
	w.install(v)
	w.start(w.runner(Config{}, v))
	for _, title := range []string{"Dune", "Emma"} { // the second is written after the switch
		token := w.append("k", other{title})
		if got := searchKeys(t, w.pool, v, Query{Search: title}, AtLeast(token)); len(got) != 1 {
			t.Errorf("the search for %s finds %q", title, got)
		}
	}
}

// The subscriber has the dumped schema, in which _search is a generated column.
func TestASearchedViewReachesItsSubscriberAfterEachRemedy(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	server, err := pgserver.Start(t.Context(), pgserver.Options{Settings: map[string]string{"wal_level": "logical", "wal_retrieve_retry_interval": "50ms"}})
	livetest.Check(t, err)
	t.Cleanup(func() { livetest.Check(t, server.Close()) })
	connect := func(database string) *pgxpool.Pool {
		cfg, err := pgxpool.ParseConfig(server.URL())
		livetest.Check(t, err)
		cfg.ConnConfig.Database = database
		return livetest.Connect(t, cfg)
	}
	pool := connect("postgres")
	livetest.Check(t, postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}))
	livetest.Exec(t, pool, "CREATE DATABASE subscriber")
	subscriber := connect("subscriber")
	livetest.Exec(t, subscriber, "CREATE SCHEMA readmodels")
	copySchema := func(v Definition) {
		d, err := v.define()
		livetest.Check(t, err)
		livetest.Exec(t, subscriber, d.table.CreateSQL)
	}

	for name, remedy := range map[string]struct{ publisher, subscriber string }{
		"keyed": {publisher: `ALTER TABLE "readmodels"."keyed_v1" REPLICA IDENTITY DEFAULT`},
		"whole": {"ALTER PUBLICATION whole SET (publish_generated_columns = stored)", `ALTER TABLE "readmodels"."whole_v2" ALTER _search DROP EXPRESSION`},
	} {
		named := strings.NewReplacer("{name}", name).Replace
		v := searchedBooks()
		v.Name = name
		v.Search = nil
		w := openFixture(t, pool, v)
		copySchema(v)
		w.exec(named("ALTER TABLE readmodels.{name}_v1 REPLICA IDENTITY FULL; CREATE PUBLICATION {name} FOR TABLE readmodels.{name}_v1"))
		v.Version = 2
		v.Search = []string{"title"}
		copySchema(v)
		if server.Binaries().Major >= 18 {
			err := Install(t.Context(), pool, v)
			if err == nil || !strings.Contains(err.Error(), remedy.publisher) || !strings.Contains(err.Error(), remedy.subscriber) {
				t.Fatalf("got %v, want the remedy %q", err, remedy)
			}
			w.exec(remedy.publisher)
			livetest.Exec(t, subscriber, remedy.subscriber)
		}
		w.install(v)
		stop := w.start(w.runner(Config{}, v))
		w.append("k", other{"Dune"})
		livetest.Until(t, pool, "the switch", named("SELECT count(*) = 1 FROM pg_publication_tables WHERE tablename = '{name}_v2'"))
		w.exec(named("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')"))
		livetest.Exec(t, subscriber, named("CREATE SUBSCRIPTION {name} CONNECTION '"+server.URL()+"' PUBLICATION {name} WITH (create_slot = false)"))
		foundSQL := named("SELECT count(*) = 1 FROM readmodels.{name}_v2 WHERE _search @@ $1::text::tsquery")
		livetest.Until(t, subscriber, "the copied row", foundSQL, "dune")
		w.append("k", other{"Emma"})
		livetest.Until(t, subscriber, "the changed row", foundSQL, "emma")
		stop()
	}
}
