package timers

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// The planner settings that precede the runner's statements.
const (
	ForceIndexSQL      = forceIndexSQL
	ForceIndexOrderSQL = forceIndexOrderSQL
)

// ShutdownLimit is the sum of the timeouts of a shutdown.
const ShutdownLimit = shutdownGrace + cancelWait + releaseTimeout

// Statements returns the package's SQL statements for schema, by name.
func Statements(schema string) map[string]string {
	texts := map[string]string{
		"set": setSQL, "cancel": cancelSQL, "pause": pauseSQL, "resume": resumeSQL, "claim": claimSQL, "renew": renewSQL,
		"held": lockOwnedSQL, "finish": finishSQL, "retry": retrySQL, "release": releaseSQL, "revive": reviveSQL,
	}
	for name, sql := range texts {
		texts[name] = pgsql.Expand(sql, schema)
	}
	return texts
}

// ClaimAfter claims the timers that follow after, as a runner does after a full batch.
func ClaimAfter(ctx context.Context, db DB, request ClaimRequest, after *Timer) ([]Timer, error) {
	return claim(ctx, db, request, scanStart{after: after})
}

// ClaimRecent claims the timers that became visible within since, as a runner does while full scans are slow.
func ClaimRecent(ctx context.Context, db DB, request ClaimRequest, since time.Duration) ([]Timer, error) {
	return claim(ctx, db, request, scanStart{within: &since})
}

// RotateSQL returns the statement that claims timers tenant by tenant.
func RotateSQL(schema string) string { return pgsql.Expand(rotateSQL, schema) }
