package deadletter

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// Status returns the consumers that have blocked keys or running plans. Its cost depends on the number of blocked keys,
// not of dead letters. The result is cached for Config.Fresh. The caller must not modify the result.
func (internals) Status(ctx context.Context, l *Letters) ([]parking.ConsumerStatus, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.statusAt.IsZero() && time.Since(l.statusAt) < l.cfg.Fresh {
		return l.status, nil
	}
	status, err := read(ctx, l, "status", func(tx pgx.Tx) ([]parking.ConsumerStatus, error) {
		rows, _ := tx.Query(ctx, l.sql(statusSQL))
		return bulk.Collect(rows, func(s *parking.ConsumerStatus) []any {
			return []any{&s.Consumer, &s.Version, &s.Retrying, &s.Parked, &s.Draining, &s.Queued, &s.Oldest, &s.OldestParked, &s.Plans}
		})
	})
	if err != nil {
		return nil, err
	}
	l.status, l.statusAt = status, time.Now()
	return status, nil
}

const statusSQL = `
SELECT consumer, version, coalesce(p.retrying, 0), coalesce(p.parked, 0), coalesce(p.draining, 0), coalesce(p.queued, 0)::bigint,
       p.oldest, p.oldest_parked, coalesce(r.n, 0)
  FROM (` + parking.CountsSQL + `) p
  FULL JOIN (SELECT consumer, version, count(*)::int AS n FROM {schema}.redrives WHERE state = 'running' GROUP BY consumer, version) r
       USING (consumer, version)
 ORDER BY consumer, version`

// Health reports not ready if a parked partition key has been blocked for longer than Config.AlarmAfter, or if
// Status fails. Use it for alerts, not for a readiness probe: the other keys still make progress, and every
// process would report the same.
func (in internals) Health(ctx context.Context, l *Letters) eventstore.Health {
	h := eventstore.Health{Component: "dead letters", Ready: true, State: "ok"}
	status, err := in.Status(ctx, l)
	if err != nil {
		h.Ready, h.State, h.Reason = false, "unreachable", err.Error()
		return h
	}
	var reasons []string
	for _, s := range status {
		name := fmt.Sprintf("%s v%d", s.Consumer, s.Version)
		part := eventstore.Health{Component: "dead letters of " + name, Ready: true, State: "ok", Since: s.Oldest}
		if s.Retrying+s.Draining > 0 {
			part.State = "retrying"
		}
		if s.Parked > 0 {
			part.State, part.Since = "parked", s.OldestParked
			part.Reason = fmt.Sprintf("keys waiting for an operator: %d, the oldest since %s: see `daybook deadletter groups`",
				s.Parked, s.OldestParked.Format(time.RFC3339))
			part.Ready = l.cfg.AlarmAfter < 0 || time.Since(s.OldestParked) < l.cfg.AlarmAfter
		}
		h.Parts = append(h.Parts, part)
		if !part.Ready {
			h.Ready, h.State, h.Since = false, part.State, backoff.Earliest(h.Since, part.Since)
			reasons = append(reasons, name+": "+part.Reason)
		}
	}
	h.Reason = strings.Join(reasons, "; ")
	return h
}
