package report

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// OlderRanWithin reports whether a process of release b12a9cb has left a report within the given time.
func OlderRanWithin(ctx context.Context, db pgsql.DB, schema string, recent time.Duration) (ran bool, err error) {
	const sql = `SELECT EXISTS (SELECT FROM {schema}.processes WHERE NOT knows_queue AND expires_at > clock_timestamp() - make_interval(secs => $1))`
	err = db.QueryRow(ctx, pgsql.Expand(sql, schema), recent.Seconds()).Scan(&ran)
	return ran, err
}
