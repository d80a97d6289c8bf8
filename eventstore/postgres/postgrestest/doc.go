// Package postgrestest gives each test its own PostgreSQL database, with Daybook's migrations applied. Pass the pool to
// an App:
//
//	func TestTransfer(t *testing.T) {
//		t.Parallel()
//		app := daybook.New(postgrestest.New(t), daybook.Config{})
//		t.Cleanup(app.Close)
//		// …
//	}
//
// Package daybooktest provides the same databases and also runs the App. Unlike
// this package, it does not add testcontainers to your module.
//
// # Finding a server
//
// Each test process uses the first of these that is available:
//
//  1. The server in DAYBOOK_TEST_DATABASE_URL. Its role must be allowed to create databases. If the variable is set and
//     the server is unreachable, the test fails.
//  2. A temporary server on 127.0.0.1, started from installed binaries of PostgreSQL 15 or newer. Under root, it runs
//     as the user "postgres" or "nobody".
//  3. A container, started with testcontainers, if a container engine responds within 3 seconds.
//
// If none is available, the test fails with instructions; it is never skipped. The package ignores DAYBOOK_DATABASE_URL
// and any other running server.
//
// A temporary server runs with fsync off, so it cannot test power failures. It is removed with its data when the test
// process ends, even if the process is killed.
//
// On a server that you provide, one database named daybook_template_… remains per release and migration configuration.
// A killed test leaves a database named daybook_test_…. Once it is a day old, the next process that creates a template
// drops it.
//
// # Guarantees
//
//   - Every call creates a new database. Tests may run in parallel, and any number of processes may share a server.
//   - Migrations run once per template. [New] copies the template, which takes about 40 ms, and gives the copy a new
//     epoch.
//   - When the test ends, the pool is closed, remaining sessions are terminated and the database is dropped. The test
//     fails if it has not released the pool's connections within ten seconds.
package postgrestest
