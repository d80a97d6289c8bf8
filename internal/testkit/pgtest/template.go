package pgtest

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// abandonedAfter is the age at which a test database is assumed to belong to a killed test.
const abandonedAfter = 24 * time.Hour

// readyTemplates holds the names of the templates that this process knows to exist.
var readyTemplates sync.Map

var migrationsHash = sync.OnceValue(func() [sha256.Size]byte {
	script, _ := postgres.MigrationScript(postgres.MigrateConfig{}) // the zero configuration is valid
	return sha256.Sum256([]byte(script))
})

// templateName derives a template's name from a hash of the migrations and their configuration.
func templateName(cfg postgres.MigrateConfig) string {
	h := sha256.Sum256(fmt.Appendf(nil, "%x %#v compact", migrationsHash(), cfg))
	return fmt.Sprintf("daybook_template_%x", h[:8])
}

// ensureTemplate creates the migrated template if it is missing, and returns its name. If several processes call it at
// once, one creates the template and the others wait.
func ensureTemplate(ctx context.Context, adminURL string, owner role, cfg postgres.MigrateConfig) (string, error) {
	name := templateName(cfg)
	if owner.name != "" {
		name += "_" + owner.name
	}
	if _, ok := readyTemplates.Load(name); ok {
		return name, nil
	}
	err := withConn(ctx, adminURL, func(conn *pgx.Conn) error {
		// Closing the connection releases the lock.
		if _, err := conn.Exec(ctx, `SELECT pg_advisory_lock(hashtextextended($1, 0))`, name); err != nil {
			return err
		}
		var exists bool
		const find = `SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1)`
		if err := conn.QueryRow(ctx, find, name).Scan(&exists); err != nil || exists {
			return err
		}
		return createTemplate(ctx, conn, adminURL, name, owner, cfg)
	})
	if err != nil {
		return "", fmt.Errorf("create template database %s: %w", name, err)
	}
	readyTemplates.Store(name, true)
	return name, nil
}

// createTemplate migrates a database under a temporary name and then renames it, so that a template is never
// incomplete.
func createTemplate(ctx context.Context, conn *pgx.Conn, adminURL, name string, owner role, cfg postgres.MigrateConfig) error {
	dropAbandoned(ctx, conn, time.Now())
	unfinished := name + "_new"
	if err := drop(ctx, conn, unfinished); err != nil { // a killed process may have left it
		return err
	}
	if err := create(ctx, conn, unfinished, "template0", owner); err != nil {
		return err
	}
	if err := migrate(ctx, database{adminURL: adminURL, name: unfinished, owner: owner}, cfg); err != nil {
		return errors.Join(err, drop(ctx, conn, unfinished))
	}
	// Forbid connections, because PostgreSQL cannot copy a database that is in use.
	for _, sql := range []string{
		fmt.Sprintf("ALTER DATABASE %s WITH ALLOW_CONNECTIONS false", pgsql.Quote(unfinished)),
		fmt.Sprintf("ALTER DATABASE %s RENAME TO %s", pgsql.Quote(unfinished), pgsql.Quote(name)),
	} {
		if err := execWhenFree(ctx, conn, sql); err != nil {
			return err
		}
	}
	return nil
}

func migrate(ctx context.Context, db database, cfg postgres.MigrateConfig) error {
	pool, err := db.connect(ctx, config{maxConns: 2})
	if err != nil {
		return err
	}
	defer pool.Close()
	if err := postgres.Migrate(ctx, pool, cfg); err != nil {
		return err
	}
	if err := compactCatalog(ctx, pool); err != nil {
		return fmt.Errorf("compact the catalog: %w", err)
	}
	// The next session writes the server's cache file of the catalog again, and the copies inherit it.
	pool.Reset()
	return pool.Ping(ctx)
}

// compactCatalog removes the rows of all that later migrations have replaced. Every copy would otherwise get them, and
// read past them.
//
// It does not rewrite pg_proc. Beside a transaction in another database, VACUUM FULL copies the rows of replaced functions,
// and fails if autovacuum has removed their bodies from the TOAST table.
func compactCatalog(ctx context.Context, pool *pgxpool.Pool) error {
	if _, err := pool.Exec(ctx, "VACUUM (FREEZE) pg_proc"); err != nil {
		return err
	}
	_, err := pool.Exec(ctx, "VACUUM (FULL, FREEZE) pg_class, pg_attribute, pg_type, pg_depend, pg_index")
	return err
}

// renewEpoch gives a copy of a template its own epoch, without which a store refuses to open it. The other steps of
// [pgstore.SetEpoch] concern stored rows, of which a template has none.
func renewEpoch(ctx context.Context, pool *pgxpool.Pool, schema string) error {
	const sql = `UPDATE {schema}.store SET epoch = gen_random_uuid(), database_oid = d.oid, system_identifier = c.system_identifier
  FROM pg_control_system() c, pg_database d WHERE d.datname = current_database()`
	_, err := pgsql.Maintenance(pool).Exec(ctx, pgsql.Expand(sql, schema))
	return err
}

// execWhenFree retries a statement while the database is in use. Backends exit shortly after their connections are
// closed.
func execWhenFree(ctx context.Context, conn *pgx.Conn, sql string) error {
	for {
		_, err := conn.Exec(ctx, sql)
		if !pgsql.Is(err, objectInUse) {
			return err
		}
		if !backoff.Sleep(ctx, 20*time.Millisecond) {
			return errors.Join(err, ctx.Err())
		}
	}
}

// dropAbandoned drops the old databases of killed tests. It ignores errors, and leaves databases that are in use.
func dropAbandoned(ctx context.Context, conn *pgx.Conn, now time.Time) {
	rows, _ := conn.Query(ctx, `SELECT datname FROM pg_database WHERE starts_with(datname, $1)`, databasePrefix) // CollectRows returns the error
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return
	}
	for _, name := range names {
		if created, ok := createdAt(name); ok && now.Sub(created) > abandonedAfter {
			_, _ = conn.Exec(ctx, "DROP DATABASE IF EXISTS "+pgsql.Quote(name))
		}
	}
}

func createdAt(name string) (time.Time, bool) {
	text, _, _ := strings.Cut(strings.TrimPrefix(name, databasePrefix), "_")
	seconds, err := strconv.ParseInt(text, 16, 64)
	return time.Unix(seconds, 0), err == nil
}
