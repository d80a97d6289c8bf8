package postgres

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/statussql"
)

// maxUnsentAge is how long a message may wait without a relay before Health reports it.
const maxUnsentAge = 30 * time.Second

// maxHeadHold is how long a transaction may hold back the safe head before Health and Run report it.
const maxHeadHold = 10 * time.Second

// Health reports whether the store can append and read. That requires a reachable, writable primary, a settled epoch,
// spare table partitions, and no transaction that has held back the safe head for more than 10 seconds. Health queries
// the database, limited by ctx. It also advances a lagging position sequence, like [Store.EnsureRanges], and reports
// the store as not ready if that fails.
//
// If a relay has ever run, the result has a part named "relay". That part is not ready when a message has waited for
// more than 30 seconds in a segment without an owner. The store itself stays ready, because appends and reads still
// work.
func (s *Store) Health(ctx context.Context) eventstore.Health { return s.health(ctx, maxHeadHold) }

func (s *Store) health(ctx context.Context, maxHold time.Duration) eventstore.Health {
	h := eventstore.Health{Component: "store " + s.cfg.Schema, State: "ok", Ready: true}
	notReady := func(state, reason string) eventstore.Health {
		h.Ready, h.State, h.Reason = false, state, reason
		return h
	}
	info, err := readEpoch(ctx, s.pool, s.cfg.Schema)
	if err != nil {
		return notReady("unreachable", err.Error())
	}
	if info.standby {
		return notReady("standby", ErrStandby.Error())
	}
	if info.readOnly {
		return notReady("read-only", "the connection is read-only: wait for the failover to end, or check default_transaction_read_only")
	}
	if err := info.check(); err != nil {
		return notReady("moved", err.Error())
	}
	if info.Epoch != s.epoch {
		return notReady("moved", "the epoch of the store changed while the program ran: restart it")
	}
	if err := s.repairSequence(ctx); err != nil {
		return notReady("sequence behind", err.Error())
	}
	var drawn, top, size int64
	if err := s.pool.QueryRow(ctx, s.sql.lastDrawn).Scan(&drawn); err != nil {
		return notReady("unreachable", err.Error())
	}
	if err := s.pool.QueryRow(ctx, s.sql.rangesTop).Scan(nil, &top, &size); err != nil {
		return notReady("unreachable", err.Error())
	}
	if drawn >= top-size {
		return notReady("ranges low", "the last table partition is in use: run Store.Run or App.Run, or call ensure_ranges")
	}
	part, known, err := s.relayHealth(ctx)
	if err != nil {
		return notReady("unreachable", err.Error())
	}
	if known {
		h.Parts = append(h.Parts, part)
	}
	blocker, held, err := s.Blocker(ctx)
	if err != nil {
		return notReady("unreachable", err.Error())
	}
	if held && blocker.Age > maxHold {
		h.Since = time.Now().Add(-blocker.Age)
		return notReady("head held", blocker.String())
	}
	if !s.cfg.TransactionPooler && !s.listening.Load() {
		h.State, h.Reason = "polling", "not listening for notifications (is App.Run or Store.Run running?): events of other processes are seen by polling"
	}
	return h
}

// relayHealth derives the relay's health from its rows, so it works without a running relay. known is false if no relay
// has ever run.
func (s *Store) relayHealth(ctx context.Context) (h eventstore.Health, known bool, err error) {
	var (
		state, reason    string
		since            time.Time
		segments, absent int
		unowned          *int
		age, waiting     float64 // seconds: the age of the oldest unsent message in any segment, and in segments without an owner
	)
	p := newPipeline()
	p.add(s.sql.sequenceSettings, nil)
	p.add(s.sql.relayHealth, func(rows pgx.Rows) error {
		known = false
		_, err := pgx.ForEachRow(rows, []any{&state, &reason, &since, &segments, &absent, &unowned, &age, &waiting}, func() error {
			known = true
			return nil
		})
		return err
	}, int64(math.MaxInt64))
	if err := s.run(ctx, p); err != nil || !known {
		return h, false, err
	}
	h = eventstore.Health{Component: "relay", State: state, Reason: reason, Since: since, Ready: state != "stopped"}
	oldest := time.Duration(age * float64(time.Second)).Round(time.Millisecond)
	switch wait := time.Duration(waiting * float64(time.Second)); {
	case state != "running":
	case unowned != nil && wait > maxUnsentAge:
		h.Ready, h.State, h.Since = false, "no owner", time.Now().Add(-wait)
		h.Reason = fmt.Sprintf("no relay owns %d of %d segments (the first is %d), and the oldest unsent message there has waited for %v: run outbox.Relay",
			absent, segments, *unowned, wait.Round(time.Millisecond))
	case oldest > 0:
		h.Reason = fmt.Sprintf("the oldest unsent message has waited for %v", oldest)
	}
	return h, true, nil
}

const relayHealthSQL = `
SELECT c.state, c.reason, c.since, count(*), count(*) FILTER (WHERE x.absent), min(x.segment) FILTER (WHERE x.absent AND x.age > 0),
       coalesce(max(x.age), 0)::double precision, coalesce(max(x.age) FILTER (WHERE x.absent), 0)::double precision
  FROM {schema}.consumers c, LATERAL (
    SELECT g.segment, g.expires_at < clock_timestamp() AS absent, greatest(extract(epoch FROM clock_timestamp() -` + statussql.OldestUnsent + `), 0) AS age
      FROM {schema}.segments g WHERE g.consumer = c.consumer AND g.version = c.version) x
 WHERE c.consumer = 'outbox-relay' AND c.kind = 'relay'
 GROUP BY c.state, c.reason, c.since`
