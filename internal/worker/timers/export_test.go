package timers

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// The settings that runners send statements with, and claims.
const (
	ForceIndexSQL      = forceIndexSQL
	ForceIndexOrderSQL = forceIndexOrderSQL
)

// Statements are all that the package sends, in a schema.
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

// ClaimAfter claims what is behind a timer, as a runner does after a full batch.
func ClaimAfter(ctx context.Context, db DB, request ClaimRequest, after *Timer) ([]Timer, error) {
	return claim(ctx, db, request, scanStart{after: after})
}

// ClaimRecent claims what became visible since, as a runner does while claims of all are dear.
func ClaimRecent(ctx context.Context, db DB, request ClaimRequest, since time.Duration) ([]Timer, error) {
	return claim(ctx, db, request, scanStart{within: &since})
}
