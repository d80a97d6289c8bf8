package pgtest

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

type database struct {
	adminURL string // URL of the server
	name     string
	owner    role
}

const (
	databasePrefix = "daybook_test_"
	objectInUse    = "55006" // SQLSTATE
)

// newName returns a unique database name. It includes the creation time, so that a later process can compute the age.
func newName(now time.Time) string {
	var b [6]byte
	_, _ = rand.Read(b[:]) // never fails
	return fmt.Sprintf("%s%08x_%s", databasePrefix, now.Unix(), hex.EncodeToString(b[:]))
}

func createDatabase(ctx context.Context, adminURL string, owner role, migrated bool, cfg postgres.MigrateConfig) (database, error) {
	template := "template0"
	if migrated {
		var err error
		if template, err = ensureTemplate(ctx, adminURL, owner, cfg); err != nil {
			return database{}, err
		}
	}
	db := database{adminURL: adminURL, name: newName(time.Now()), owner: owner}
	return db, admins.with(ctx, adminURL, func(conn *pgx.Conn) error {
		return create(ctx, conn, db.name, template, owner)
	})
}

func create(ctx context.Context, conn *pgx.Conn, name, template string, owner role) error {
	// file_copy is more than twice as fast as the default for small templates.
	_, err := conn.Exec(ctx, fmt.Sprintf("CREATE DATABASE %s TEMPLATE %s OWNER %s STRATEGY file_copy",
		pgsql.Quote(name), pgsql.Quote(template), cmp.Or(owner.name, "DEFAULT")))
	if err != nil {
		return fmt.Errorf("create database %s: %w", name, err)
	}
	return nil
}

func (db database) url() string { return withDatabase(db.adminURL, db.name) }

func (db database) connect(ctx context.Context, cfg config) (*pgxpool.Pool, error) {
	pc, err := pgxpool.ParseConfig(db.owner.in(db.url()))
	if err != nil {
		return nil, errors.New("the server's URL is not a valid pool configuration") // the cause may quote the password
	}
	pc.MaxConns = cfg.maxConns
	if cfg.changePool != nil {
		cfg.changePool(pc)
	}
	return pgxpool.NewWithConfig(ctx, pc)
}

func (db database) shortenCaches(ctx context.Context) error {
	return admins.with(ctx, db.adminURL, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, fmt.Sprintf("ALTER DATABASE %s SET %s = %d", pgsql.Quote(db.name), pgsql.TestCacheSetting, shortCacheTime.Milliseconds()))
		return err
	})
}

// drop removes the database, terminating its sessions and rolling back its prepared transactions.
func (db database) drop(ctx context.Context) error {
	return admins.with(ctx, db.adminURL, func(conn *pgx.Conn) error {
		err := drop(ctx, conn, db.name)
		if !pgsql.Is(err, objectInUse) {
			return err
		}
		// FORCE terminates sessions, but does not roll back prepared transactions.
		if err := db.rollBackPrepared(ctx); err != nil {
			return err
		}
		return drop(ctx, conn, db.name)
	})
}

func drop(ctx context.Context, conn *pgx.Conn, name string) error {
	_, err := conn.Exec(ctx, fmt.Sprintf("DROP DATABASE IF EXISTS %s WITH (FORCE)", pgsql.Quote(name)))
	return err
}

func (db database) rollBackPrepared(ctx context.Context) error {
	return withConn(ctx, db.url(), func(conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, `SELECT gid FROM pg_prepared_xacts WHERE database = current_database()`) // CollectRows returns the error
		ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
		if err != nil {
			return err
		}
		for _, id := range ids {
			if _, err := conn.Exec(ctx, "ROLLBACK PREPARED '"+strings.ReplaceAll(id, "'", "''")+"'"); err != nil {
				return fmt.Errorf("roll back prepared transaction %q: %w", id, err)
			}
		}
		return nil
	})
}

// withConn calls do with a new connection, and closes the connection afterwards.
func withConn(ctx context.Context, url string, do func(*pgx.Conn) error) error {
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return do(conn)
}

// withDatabase replaces the database in a connection string, which is a URL or a list of key=value pairs.
func withDatabase(connString, name string) string {
	if u, err := url.Parse(connString); err == nil && (u.Scheme == "postgres" || u.Scheme == "postgresql") {
		u.Path = "/" + name
		return u.String()
	}
	return connString + " dbname=" + name // the last dbname wins
}

// maxIdleAdmins limits the idle admin connections per server. More tests than that rarely start or end at the same
// time.
const maxIdleAdmins = 2

// admins caches the connections that create and drop databases, because connecting costs as much as those statements.
// It is not a pgxpool.Pool, whose goroutines would trigger the leak detectors of tests.
var admins = adminConns{idle: map[string][]*pgx.Conn{}}

type adminConns struct {
	mu   sync.Mutex
	idle map[string][]*pgx.Conn // by URL
}

// with calls do with exclusive use of a connection. The connection is cached afterwards, with its session state, unless
// do fails.
func (a *adminConns) with(ctx context.Context, url string, do func(*pgx.Conn) error) error {
	conn := a.take(url)
	if conn != nil && conn.Ping(ctx) != nil { // the server restarted or ended the session
		_ = conn.Close(ctx)
		conn = nil
	}
	if conn == nil {
		var err error
		if conn, err = pgx.Connect(ctx, url); err != nil {
			return err
		}
	}
	err := do(conn)
	// SyncConn ends the reader goroutine that pgx starts during a slow write.
	if err != nil || conn.PgConn().SyncConn(ctx) != nil || !a.put(url, conn) {
		_ = conn.Close(ctx)
	}
	return err
}

func (a *adminConns) take(url string) *pgx.Conn {
	a.mu.Lock()
	defer a.mu.Unlock()
	list := a.idle[url]
	if len(list) == 0 {
		return nil
	}
	last := len(list) - 1
	a.idle[url] = list[:last]
	return list[last]
}

func (a *adminConns) put(url string, conn *pgx.Conn) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if conn.IsClosed() || len(a.idle[url]) >= maxIdleAdmins {
		return false
	}
	a.idle[url] = append(a.idle[url], conn)
	return true
}
