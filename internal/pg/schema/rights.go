package schema

import (
	"context"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// Right is a privilege that a role can lack and still do its other work. Its grants may be those of an earlier release,
// or written by hand. A Right is an SQL condition. Unless noted, it is not true if the schema lacks the object.
type Right string

const (
	// KeepFailedCommands lets a dispatcher keep failed commands, and serve the requests of operators.
	KeepFailedCommands Right = `has_table_privilege(to_regclass('{schema}.failed_commands'), 'INSERT')
   AND has_table_privilege(to_regclass('{schema}.command_actions'), 'UPDATE')`
	// ReadFailedCommands lets an erasure search failed commands. A role without it does not keep any.
	ReadFailedCommands Right = `has_table_privilege(to_regclass('{schema}.failed_commands'), 'SELECT')`
	// ReadQueuedCommands lets a trace show the waiting commands that the outbox no longer has.
	ReadQueuedCommands Right = `has_table_privilege(to_regclass('{schema}.queued_commands'), 'SELECT')`

	// RecordActions lets an operator record an action on a projection.
	RecordActions Right = `has_table_privilege(to_regclass('{schema}.projection_actions'), 'INSERT')`
	// RecordSources lets a worker record what the handlers of a projection read.
	RecordSources Right = `has_table_privilege(to_regclass('{schema}.projection_versions'), 'UPDATE')`
	// MoveErasureMarks lets a switch pass the erasure marks of a shadow to the active version.
	MoveErasureMarks Right = `has_table_privilege(to_regclass('{schema}.projection_erasures'), 'DELETE')`
	// RequestRebuilds lets an erasure or an operator request the rebuild of a stream or tenant, instead of everything.
	RequestRebuilds Right = `(SELECT has_table_privilege(attrelid, 'INSERT') AND has_table_privilege(attrelid, 'UPDATE') AND has_table_privilege(attrelid, 'DELETE')
  FROM pg_attribute WHERE attrelid = to_regclass('{schema}.projection_checks') AND attname = 'scope')`
	// ReadDiscards lets a rebuild leave out the events whose dead letters were discarded.
	ReadDiscards Right = `has_table_privilege(to_regclass('{schema}.discards'), 'SELECT')`
	// ReadCarried lets dead letters move with their tenant.
	ReadCarried Right = `has_table_privilege(to_regclass('{schema}.carried_events'), 'SELECT')`

	// TrackReaders lets an erasure record the projections that read other projections.
	TrackReaders Right = `(SELECT has_column_privilege(attrelid, attnum, 'UPDATE') FROM pg_attribute
  WHERE attrelid = to_regclass('{schema}.erasures') AND attname = 'readers')`
	// EraseAllCopies lets an erasure do all that this release does. Without it, erasures complete as outdated.
	// An older schema makes this question fail, because an erasure must not complete there.
	EraseAllCopies Right = `has_column_privilege('{schema}.erasures'::text, 'readers', 'UPDATE')
   AND has_function_privilege('{schema}.erase_all_copies(text[])'::text, 'EXECUTE')`
	// RenewStatistics lets an erasure renew the planner's statistics. Without it, they are left to another role.
	RenewStatistics Right = `(SELECT has_column_privilege(attrelid, attnum, 'UPDATE') FROM pg_attribute
  WHERE attrelid = to_regclass('{schema}.erasures') AND attname = 'statistics_due')
   AND has_function_privilege(to_regprocedure('{schema}.erase_statistics(regclass, text[], boolean)'), 'EXECUTE')`

	// EnableTenants lets an import turn tenants on. An older schema makes the question fail.
	EnableTenants Right = `has_function_privilege('{schema}.enable_tenants()'::text, 'EXECUTE')`
	// RemoveTenants lets an operator delete a tenant. An older schema makes the question fail.
	RemoveTenants Right = `has_function_privilege('{schema}.remove_tenant(text, text)'::text, 'EXECUTE')`
)

// Held reports whether the role of db has the right in the schema store. It reads the catalog in one statement, so it
// sees a new grant at once, and does not abort a transaction as a denied statement would. A caller that asks often keeps
// the answer until its next lease.
func (r Right) Held(ctx context.Context, db pgsql.DB, store string) (held bool, err error) {
	err = db.QueryRow(ctx, pgsql.Expand("SELECT ("+string(r)+") IS TRUE", store)).Scan(&held)
	return held, err
}

// LacksRecordSourcesSQL is true if some role can run a projection's handlers without [RecordSources]. inline is the
// condition that appends run them, and not workers.
func LacksRecordSourcesSQL(inline string) string {
	return `EXISTS (SELECT FROM pg_roles r WHERE r.rolcanlogin
   AND NOT has_table_privilege(r.oid, to_regclass('{schema}.projection_versions'), 'UPDATE')
   AND CASE WHEN ` + inline + ` THEN has_table_privilege(r.oid, to_regclass('{schema}.events'), 'INSERT')
            ELSE has_table_privilege(r.oid, to_regclass('{schema}.segments'), 'UPDATE') END)`
}
