package pgstore_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestStoreListensOnlyWhileAReaderWaits(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const listeners = "SELECT count(*) = $1 FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'LISTEN%'"
	writer, pool := freshStore(t, pgstore.Config{TransactionPooler: true})
	var lines logLines
	reader := openStore(t, pool, lines.config())
	runStore(t, writer)
	runStore(t, reader)
	await(t, "the store to listen at its start", func() bool { return reader.WakeUps() > 0 })
	livetest.Until(t, pool, "the store has closed its connection", listeners, 0)
	await(t, "the store to be healthy without it", func() bool { return reader.Health(t.Context()).State == "ok" })

	log := reader.Log()
	log.PostponePoll(eventstore.Position{})
	mustAppend(t, writer, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
	within(t, testTimeout, "a wait that began after the notification", func() {
		if err := log.Wait(t.Context(), eventstore.Position{}); err != nil {
			t.Error(err)
		}
	})
	livetest.Until(t, pool, "the store listens again", listeners, 1)
	if got := lines.String(); got != "" {
		t.Errorf("the store has logged:\n%s", got)
	}
}

func TestOnlyPhysicalSendersAreStandbys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	server, err := pgserver.Start(t.Context(), pgserver.Options{Settings: map[string]string{"wal_level": "logical"}})
	livetest.Check(t, err)
	t.Cleanup(func() { livetest.Check(t, server.Close()) })
	cfg, err := pgxpool.ParseConfig(server.URL())
	livetest.Check(t, err)
	admin := livetest.Connect(t, cfg)
	livetest.Check(t, postgres.Migrate(t.Context(), admin, postgres.MigrateConfig{}))
	store := openStore(t, admin, pgstore.Config{})
	roles := map[string]*pgxpool.Pool{"a superuser": admin, "a role without pg_monitor": livetest.RuntimeRole(t, admin, "daybook")}
	want := func(exists bool, when string) {
		t.Helper()
		for role, pool := range roles {
			livetest.Check(t, pool.AcquireFunc(t.Context(), func(conn *pgxpool.Conn) error {
				got, err := pgstore.HasStandby(store, t.Context(), conn.Conn())
				if got != exists {
					t.Errorf("%s on PostgreSQL %s, %s finds a standby: %t", when, server.Version(), role, got)
				}
				return err
			}))
		}
	}
	const streaming = "SELECT count(*) = $1 FROM pg_stat_replication WHERE state = 'streaming'"

	mustExec(t, admin, "REVOKE EXECUTE ON FUNCTION pg_stat_get_activity FROM PUBLIC")
	want(false, "without a sender or access to the sessions")
	mustExec(t, admin, "GRANT EXECUTE ON FUNCTION pg_stat_get_activity TO PUBLIC")

	mustExec(t, admin, "CREATE DATABASE other")
	startLogicalSender(t, cfg.ConnConfig, "other")
	startLogicalSender(t, cfg.ConnConfig, cfg.ConnConfig.Database)
	livetest.Until(t, admin, "the logical senders stream", streaming, 2)
	want(false, "with logical senders")

	standby, err := server.Standby(t.Context(), pgserver.Options{})
	livetest.Check(t, err)
	t.Cleanup(func() { livetest.Check(t, standby.Close()) })
	livetest.Until(t, admin, "the standby streams", streaming, 3)
	want(true, "with a standby")
}

// startLogicalSender streams the changes of a database until the test ends. It publishes no table.
func startLogicalSender(t *testing.T, server *pgx.ConnConfig, database string) {
	t.Helper()
	cfg := server.Config.Copy()
	cfg.Database = database
	cfg.RuntimeParams["replication"] = "database"
	conn, err := pgconn.ConnectConfig(t.Context(), cfg)
	livetest.Check(t, err)
	t.Cleanup(func() { _ = conn.Close(context.Background()) }) // the server is removed next
	for _, sql := range []string{"CREATE PUBLICATION nothing", "CREATE_REPLICATION_SLOT " + database + " TEMPORARY LOGICAL pgoutput"} {
		livetest.Check(t, conn.Exec(t.Context(), sql).Close())
	}
	conn.Frontend().Send(&pgproto3.Query{String: "START_REPLICATION SLOT " + database + " LOGICAL 0/0 (proto_version '1', publication_names 'nothing')"})
	livetest.Check(t, conn.Frontend().Flush())
}
