package versions

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// ResumesSQL is a condition on a row p of the table parked. It holds if the key is only deferred and will resume
// without an operator. That is so if the key's build is due to become active, or if the active version has not parked
// the key.
var ResumesSQL = `EXISTS (
SELECT FROM {schema}.letters l JOIN {schema}.projection_versions v USING (consumer, version)
 WHERE l.consumer = p.consumer AND l.version = p.version AND l.topic = p.topic AND l.position = p.first_position
   AND '` + parking.ErrDeferred.Error() + `' = ANY (l.errors)
   AND (v.problem = '' AND (v.intent = 'requested' OR v.intent = 'auto' AND v.role = 'building')
        OR NOT EXISTS (SELECT FROM {schema}.parked a JOIN {schema}.projection_versions w USING (consumer, version)
                        WHERE w.role = 'active' AND a.consumer = p.consumer AND a.topic = p.topic AND a.sequence = p.sequence
                          AND a.state = 'parked' AND a.first_position <= p.first_position)))`

// NeedsOperator reports whether a consumer has parked key for a reason that does not end by itself. A key that a
// running redrive has yet to retry needs no operator.
func NeedsOperator(ctx context.Context, db pgsql.DB, ref registry.Ref, key string) (needs bool, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`
SELECT EXISTS (SELECT FROM {schema}.parked p
                WHERE p.consumer = $1 AND p.version = $2 AND p.sequence = $3 AND p.state = 'parked' AND NOT `+ResumesSQL+`
                  AND NOT EXISTS (SELECT FROM {schema}.redrives r JOIN {schema}.redrive_items i USING (redrive)
                                   WHERE r.consumer = $1 AND r.version = $2 AND r.state = 'running'
                                     AND i.topic = p.topic AND i.sequence = $3 AND i.state IN ('waiting', 'running')))`, ref.Store),
		ref.Name, ref.Version, key).Scan(&needs)
	return needs, err
}

// resumeDeferred retries the deferred events of all running handler builds once the active version has processed them.
func resumeDeferred(ctx context.Context, pool *pgxpool.Pool, active Build, builds []Build) error {
	for _, b := range builds {
		if b.Role != Active && !b.IsView() && b.Live && b.State == "running" && b.Parked > 0 {
			if _, err := unblock(ctx, pool, active, b); err != nil {
				return err
			}
		}
	}
	return nil
}
