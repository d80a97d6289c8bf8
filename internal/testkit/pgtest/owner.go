package pgtest

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/url"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

const (
	ownerPrefix     = "daybook_owner_"
	duplicateObject = "42710" // SQLSTATE
)

// role is the owner of test databases. The zero value stands for the role of the server's URL.
type role struct{ name, password string }

// runsAsPlainOwner reports whether this is a test of Daybook's CLI or examples. They connect as users of a hosted server
// do, as the database's owner who is no superuser.
func runsAsPlainOwner() bool {
	const module = "github.com/daybook-go/daybook/"
	build, ok := debug.ReadBuildInfo()
	return ok && (strings.HasPrefix(build.Path, module+"cmd/daybook") || strings.HasPrefix(build.Path, module+"examples/"))
}

// ensurePlainOwner creates the role that all test processes share, because it owns the objects of their templates. Each
// derives the same password from that of the server's URL.
func ensurePlainOwner(ctx context.Context, adminURL string) (owner role, err error) {
	err = withConn(ctx, adminURL, func(conn *pgx.Conn) error {
		admin := conn.Config()
		owner.name = fmt.Sprintf("%s%.4x", ownerPrefix, sha256.Sum256([]byte(admin.User)))
		// Closing the connection releases the lock.
		var server string
		err := conn.QueryRow(ctx, `SELECT system_identifier::text FROM pg_control_system(), pg_advisory_lock(hashtextextended($1, 0))`, owner.name).Scan(&server)
		if err != nil {
			return err
		}
		owner.password = fmt.Sprintf("%.18x", sha256.Sum256([]byte(server+admin.Password)))
		verifier, err := pgserver.QuickVerifier(owner.password)
		if err != nil {
			return err
		}
		definition := " ROLE " + owner.name + " LOGIN NOSUPERUSER CREATEDB PASSWORD '" + verifier + "'"
		_, err = conn.Exec(ctx, "CREATE"+definition)
		if pgsql.Is(err, duplicateObject) {
			_, err = conn.Exec(ctx, "ALTER"+definition)
		}
		return err
	})
	if err != nil {
		return role{}, fmt.Errorf("create the owner of the test databases: %w", err)
	}
	return owner, nil
}

// in replaces the user and the password of a connection string.
func (r role) in(connString string) string {
	if r.name == "" {
		return connString
	}
	u, err := url.Parse(connString)
	if err != nil || u.Scheme != "postgres" && u.Scheme != "postgresql" {
		return connString + " user=" + r.name + " password=" + r.password // the last ones win
	}
	u.User = url.UserPassword(r.name, r.password)
	if query := u.Query(); query.Has("user") || query.Has("password") {
		query.Del("user")
		query.Del("password")
		u.RawQuery = query.Encode()
	}
	return u.String()
}

// Superuser returns a pool on the database of pool, for a fixture that its plain owner may not set up. If pool connects as
// another role, Superuser returns it.
func Superuser(t testing.TB, pool *pgxpool.Pool) *pgxpool.Pool {
	t.Helper()
	current := pool.Config().ConnConfig
	if !strings.HasPrefix(current.User, ownerPrefix) {
		return pool
	}
	admin, err := pgxpool.New(context.Background(), withDatabase(sharedServer.found.URL(), current.Database))
	if err != nil {
		t.Fatalf("postgrestest: connect as the superuser: %v", err)
	}
	t.Cleanup(admin.Close)
	return admin
}
