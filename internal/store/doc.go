// Package pg groups the SQL and the use of pgx that several packages share.
//
// These packages lie below the workers. Of the public packages they import only eventstore.
//
//   - pgsql: schema names, SQLSTATE tests, planner settings, connection recovery and intercepting a transaction.
//   - schema: the inventory of tables; the privileges of a worker.
//   - privileges: the privileges that Migrate states.
//   - eventlog: scans and lookups of events and the outbox, and the safe head.
//   - losses: the record of lost commits, and of their acceptance.
//   - pagesize: byte limits of pages.
//   - callertx: statements in the application's transaction.
//   - inlining: what the store needs of inline projections.
//   - tagsql: storing tags, and checking boundaries and unique keys.
//   - tenantsql: the states of a store's tenants, and their names in SQL.
//   - placement: finding a tenant's shard.
//   - bulk: bounded transactions, paging and plans for the operator APIs.
//   - rowswap: writing rows that exchange the values of a unique index.
//   - blocking: finding the lock or the standby for which a session waits.
//   - diagnostic: stand-ins for the statistics views and functions that a server refuses.
//   - development: the mark of a development database.
package pg
