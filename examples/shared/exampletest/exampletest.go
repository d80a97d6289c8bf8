// Package exampletest holds the fixtures that the tests of the reference applications share, so that those tests also
// run in a copy. It finds a server as package postgrestest does, without linking a container library.
package exampletest

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"log/slog"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Database returns a pool on a new, migrated database, which is dropped when the test ends.
func Database(t testing.TB) *pgxpool.Pool {
	t.Helper()
	return pgtest.New(t)
}

// EmptyDatabase is like [Database], but applies no migrations.
func EmptyDatabase(t testing.TB) *pgxpool.Pool {
	t.Helper()
	return pgtest.Empty(t)
}

// Store returns the event store of a migrated database for reading, through an App without registrations.
func Store(t testing.TB, pool *pgxpool.Pool) daybook.Store {
	app := daybook.New(pool, daybook.Config{
		Roles:  []daybook.Role{daybook.API},
		Accept: []string{"events-not-published"}, // it appends nothing
		Logger: slog.New(slog.DiscardHandler),
	})
	t.Cleanup(app.Close)
	return app.Store()
}

// URL returns the connection URL of a pool's database, including the password.
func URL(pool *pgxpool.Pool) string { return pgtest.URL(pool) }

// Long skips the test under -short. Call it in a test that takes a second or more.
func Long(t testing.TB) {
	t.Helper()
	testscale.Long(t)
}

// Factor returns the size factor of long tests: DAYBOOK_TEST_SCALE if that is set, 1 with FULL=1, and otherwise 0.1.
func Factor() float64 { return testscale.Factor() }

// N multiplies a positive count by [Factor]. The result is at least 1.
func N(n int) int { return testscale.N(n) }

// Check fails the test immediately if err is not nil.
func Check(t testing.TB, err error) {
	t.Helper()
	livetest.Check(t, err)
}

// Exec runs a statement that must succeed.
func Exec(t testing.TB, pool *pgxpool.Pool, sql string, args ...any) {
	t.Helper()
	livetest.Exec(t, pool, sql, args...)
}

// QueryValue returns the result of a query with one row and one column.
func QueryValue[T any](t testing.TB, pool *pgxpool.Pool, sql string, args ...any) T {
	t.Helper()
	return livetest.QueryValue[T](t, pool, sql, args...)
}

// Eventually polls condition until it returns true. After a minute, it fails the test with the description.
func Eventually(t testing.TB, description string, condition func() bool) {
	t.Helper()
	livetest.Eventually(t, description, condition)
}

// Server is a PostgreSQL server that belongs to one test. It is safe for concurrent use.
type Server struct{ server *pgserver.Server }

// StartServer starts a server with fsync on, and removes it when the test ends. PostgreSQL must be installed.
func StartServer(t testing.TB) *Server {
	t.Helper()
	server, err := pgserver.Start(t.Context(), pgserver.Options{Fsync: true})
	Check(t, err)
	t.Cleanup(func() { Check(t, server.Close()) })
	return &Server{server}
}

// URL returns the superuser's connection URL, which a restart does not change.
func (s *Server) URL() string { return s.server.URL() }

// Kill kills the server and keeps its data.
func (s *Server) Kill() error { return s.server.Kill() }

// Restart starts the server again, and waits until it accepts a connection.
func (s *Server) Restart(ctx context.Context) error { return s.server.Restart(ctx) }
