package versions

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// gap is a partition key or a tenant that a build has blocked at an event that the active version has already processed. After a
// switch, readers would no longer see the effect of that event.
type gap struct {
	Key, Type, Failure string
	Position           int64
	Parked, Deferred   bool
	Backlog            bool
}

// findGaps counts for a shadow the keys that the active version is draining, because that may pass a discarded event.
func findGaps(ctx context.Context, db pgsql.DB, active, next Build) ([]gap, error) {
	applied, err := registry.Progress(ctx, db, active.Ref) // empty for an inline build, which has applied every event
	if err != nil {
		return nil, err
	}
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT p.sequence, coalesce(l.type, ''), coalesce(l.error, ''), p.first_position, p.state = 'parked', coalesce(l.deferred, false),
       `+parking.IsBacklogSQL("p")+`
  FROM {schema}.parked p
  LEFT JOIN LATERAL (`+parking.BlockerSQL("p")+`) l ON true
 WHERE p.consumer = $1 AND p.version = $2
   AND p.first_position <= coalesce((SELECT max(x) FROM unnest(($4::bigint[])[p.partition + 1 : coalesce(p.last_partition, p.partition) + 1]) x), p.first_position)
   AND NOT EXISTS (SELECT FROM {schema}.parked a
                    WHERE a.consumer = $1 AND a.version = $3 AND a.topic = p.topic AND a.sequence = p.sequence AND a.first_position <= p.first_position
                      AND NOT `+parking.IsBacklogSQL("a")+` AND NOT ($5 AND a.state = 'draining'))
   AND NOT EXISTS (SELECT FROM (`+parking.BacklogsSQL+`) a
                    WHERE a.consumer = $1 AND a.version = $3 AND a.tenant = {schema}.tenant_of(p.sequence) AND a.first_position <= p.first_position
                      AND a.partition <= p.partition AND a.last_partition >= coalesce(p.last_partition, p.partition))
 ORDER BY p.first_position LIMIT 1000`, next.Store), next.Name, next.Version, active.Version, applied, next.IsShadow())
	return pgx.CollectRows(rows, pgx.RowToStructByPos[gap])
}

// unblock reports whether next is free of gaps (see [gap]), so that it can become active. It retries the events that
// next has only deferred. If an event has really failed, unblock stores that failure as the Problem of next.
func unblock(ctx context.Context, pool *pgxpool.Pool, active, next Build) (ok bool, err error) {
	var gaps []gap
	if next.Parked > 0 {
		if gaps, err = findGaps(ctx, pool, active, next); err != nil {
			return false, err
		}
	}
	// The active version's backlog moves on like its checkpoint, so next reaches it only while that version is held.
	if !active.IsInline() {
		gaps = slices.DeleteFunc(gaps, func(g gap) bool { return g.Backlog })
	}
	if len(gaps) > 0 && next.IsShadow() {
		found, err := repeatDiscards(ctx, pool, active, next)
		if found || err != nil {
			return false, err
		}
	}
	var deferred []string
	var problem string
	for _, g := range gaps {
		if g.Parked && g.Deferred {
			deferred = append(deferred, g.Key)
		} else if g.Parked && problem == "" {
			problem = fmt.Sprintf("%sevent %q of %q at position %d failed: %s: fix the cause and rebuild again, or discard its dead letter",
				registry.EventFailed, g.Type, g.Key, g.Position, g.Failure)
		}
	}
	if problem != next.Problem && (problem != "" || registry.NoteOf(next.Problem) == registry.EventFailed) {
		if err := SetProblem(ctx, pool, next, problem); err != nil {
			return false, err
		}
	}
	if len(deferred) > 0 {
		err = Transact(ctx, pool, next.Store, next.Name, func(tx pgx.Tx, _ []Build) error {
			if err := registry.Fence(ctx, tx, next.Ref); err != nil {
				return err
			}
			return next.retryNow(ctx, tx, deferred)
		})
	}
	return len(gaps) == 0, err
}

// ResumesSQL is an SQL condition on a row p of the table parked. It is true if the blocked key will resume without an
// operator. The key's first event must be deferred rather than failed. In addition, either the key's build is about to
// become active, or the active version has not parked the same key.
var ResumesSQL = `EXISTS (
SELECT FROM (` + parking.DeferredSQL + `) l JOIN {schema}.projection_versions v USING (consumer, version)
 WHERE l.consumer = p.consumer AND l.version = p.version AND l.topic = p.topic AND l.position = p.first_position
   AND (v.problem = '' AND (v.intent = 'requested' OR v.intent = 'auto' AND v.role = 'building')
        OR NOT EXISTS (SELECT FROM {schema}.parked a JOIN {schema}.projection_versions w USING (consumer, version)
                        WHERE w.role = 'active' AND a.consumer = p.consumer AND a.topic = p.topic AND a.sequence = p.sequence
                          AND a.state = 'parked' AND a.first_position <= p.first_position)))`

// NeedsOperator reports whether a consumer has parked key and will not resume it without an operator. It reports false
// if a running redrive is about to retry the key.
func NeedsOperator(ctx context.Context, db pgsql.DB, ref registry.Ref, key string) (needs bool, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`
SELECT EXISTS (SELECT FROM {schema}.parked p
                WHERE p.consumer = $1 AND p.version = $2 AND p.sequence = $3 AND p.state = 'parked' AND NOT `+ResumesSQL+`
                  AND NOT EXISTS (SELECT FROM (`+parking.PlannedSQL+`) r
                                   WHERE r.consumer = $1 AND r.version = $2 AND r.topic = p.topic AND r.sequence = $3))`, ref.Store),
		ref.Name, ref.Version, key).Scan(&needs)
	return needs, err
}

// resumeDeferred retries deferred events that the active version has processed in the meantime. It covers every
// inactive build of a handler projection that is running.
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
