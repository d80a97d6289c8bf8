// Package pgbouncer tests Daybook through PgBouncer in transaction mode. Each test starts the installed pgbouncer on
// 127.0.0.1 and ends by checking that no session state is left for the next client.
//
// With PgBouncer 1.21 or newer, most tests use prepared statements. With an older one they run without, and those that
// need them are skipped. The first pgbouncer on the PATH counts.
package pgbouncer
