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

// ConsumerStatus counts the blocked partition keys of one consumer version, for use in metrics.
type ConsumerStatus struct {
	Consumer string `json:"consumer"`
	Version  int    `json:"version"`
	// Retrying counts the keys with a scheduled retry, Parked those that wait for an operator, and Draining those whose
	// queued messages are being processed.
	Retrying int64 `json:"retrying"`
	Parked   int64 `json:"parked"`
	Draining int64 `json:"draining"`
	// Queued is the number of messages known to be queued behind the failed ones.
	Queued int64 `json:"queued"`
	// Oldest is the earliest time at which one of the keys was blocked. OldestParked is the same for the parked keys.
	// Each is zero if there is no such key.
	Oldest       time.Time `json:"oldest,omitzero"`
	OldestParked time.Time `json:"oldest_parked,omitzero"`
	// Plans is the number of running plans.
	Plans int `json:"plans"`
}

// Status returns the consumers that have blocked keys or running plans. Its cost depends on the number of blocked keys,
// not of dead letters. The result is cached for Config.Fresh, so Status can be called on every metrics scrape. The
// caller must not modify the result.
func (l *Letters) Status(ctx context.Context) ([]ConsumerStatus, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.statusAt.IsZero() && time.Since(l.statusAt) < l.cfg.Fresh {
		return l.status, nil
	}
	status, err := read(ctx, l, "status", func(tx pgx.Tx) ([]ConsumerStatus, error) {
		rows, _ := tx.Query(ctx, l.sql(statusSQL))
		return bulk.Collect(rows, func(s *ConsumerStatus) []any {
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
// [Letters.Status] fails. Use it for alerts, not for a readiness probe: the other keys still make progress, and every
// process would report the same.
func (l *Letters) Health(ctx context.Context) eventstore.Health {
	h := eventstore.Health{Component: "dead letters", Ready: true, State: "ok"}
	status, err := l.Status(ctx)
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
