// Package store groups the event store on PostgreSQL, and the SQL and the use of pgx that several packages share.
//
// Except for the engine, these packages lie below the workers, and of the public packages they import only eventstore.
//
//   - pgstore: the engine of package postgres.
//   - appendsql: the SQL of appends.
//   - lockwait: the limit on appends that wait for a lock.
//   - streamread: reads of streams, which can share a round trip.
//   - importer: bulk imports.
//   - eventindex: the optional indexes.
//   - migrator: running migrations.
//   - session: the checks of a pool and its sessions.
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
package store
