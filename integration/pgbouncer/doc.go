// Package pgbouncer tests Daybook through PgBouncer in transaction mode. Each test starts the installed pgbouncer on
// 127.0.0.1 and ends by checking that no session state is left for the next client.
package pgbouncer
