package pgstore

import (
	"context"
	"fmt"
	inventory "github.com/daybook-go/daybook/internal/store/schema"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Status implements [postgres.Store.Status].
func (s *Store) Status(ctx context.Context) (postgres.Status, error) {
	st := postgres.Status{Schema: s.cfg.Schema, SchemaVersion: inventory.Version}
	epoch, err := readEpoch(ctx, s.pool, s.cfg.Schema)
	if err != nil {
		return st, err
	}
	st.Epoch = epoch.EpochInfo
	progress.Refresh(ctx, s.pool, s.cfg.Schema)
	if st.SafeHead, err = s.SafeHead(ctx); err != nil {
		return st, err
	}
	st.Highest = eventstore.PositionAt(s.head.highest.Load())
	blocker, held, err := s.Blocker(ctx)
	if err != nil {
		return st, err
	}
	if held {
		st.Blocker = &blocker
	}
	head := st.SafeHead.Ordinal()
	consumers, err := s.readProgress(ctx, progress.Query{Blocked: true, Lag: progress.Bounded, UpTo: head})
	if err != nil {
		return st, fmt.Errorf("postgres: read consumers: %w", err)
	}
	st.Consumers = []postgres.ConsumerStatus{}
	for _, c := range consumers {
		for _, segment := range c.Listed(head) {
			st.Consumers = append(st.Consumers, consumerStatus(c, segment, head))
		}
	}
	err = s.sources.Try(ctx, s.pool, func() (err error) {
		rows, _ := s.pool.Query(ctx, s.sources.Adapt(eventlog.SlotsSQL), eventlog.SlotLimit) // CollectRows returns the error
		st.Slots, err = pgx.CollectRows(rows, pgx.RowToStructByPos[postgres.SlotStatus])
		return err
	})
	if err != nil {
		return st, fmt.Errorf("postgres: read replication slots: %w", err)
	}
	return st, nil
}

func (s *Store) readProgress(ctx context.Context, q progress.Query) (consumers []progress.Consumer, err error) {
	q.Schema = s.cfg.Schema
	sql, args := q.Statement()
	p := newPipeline()
	p.replan = !s.sql.bounds.Near(0)   // the statement has no bound
	p.add(s.sql.sequenceSettings, nil) // Otherwise the planner may sort the whole outbox to find its first row.
	p.add(sql, func(rows pgx.Rows) (err error) {
		consumers, err = progress.Collect(rows)
		return err
	}, args...)
	err = s.run(ctx, p)
	return consumers, err
}

func consumerStatus(c progress.Consumer, s progress.Segment, head int64) postgres.ConsumerStatus {
	status := postgres.ConsumerStatus{
		Consumer: c.Name, Kind: string(c.Kind), Version: c.Version, Segment: s.Number, State: c.State, Reason: c.ReasonOf(s), Since: c.Since,
		Owner: s.Worker, NoWorkerSince: s.NoWorkerSince, Applied: eventstore.PositionAt(s.Checkpoint), Oldest: s.Oldest, Parked: s.Blocked.Total(),
	}
	if !c.Kind.IsForeign() {
		status.Positions = max(head-s.Checkpoint, 0)
	}
	return status
}

// maxUnsentAge is how long a message may wait without a relay before Health reports it.
const maxUnsentAge = 30 * time.Second

// maxHeadHold is how long a transaction may hold back the safe head before Health and Run report it.
const maxHeadHold = 10 * time.Second

// Health implements [postgres.Store.Health].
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
		return notReady("standby", postgres.ErrStandby.Error())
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
	if err := s.pool.QueryRow(ctx, s.sql.rangesTop).Scan(nil, &top, &size, &drawn); err != nil {
		return notReady("unreachable", err.Error())
	}
	if drawn >= top-size {
		return notReady("ranges low", "the last table partition is running out: run Store.Run or App.Run, or call ensure_ranges")
	}
	if appends := s.appends.Check(ctx); appends.Failing() {
		h.Since = appends.FailingSince
		return notReady("appends fail", "appends fail: "+appends.Health().Reason)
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
	if h.Reason == "" && !s.cfg.TransactionPooler && s.isPolling() {
		h.State, h.Reason = "polling", "not listening for notifications (is App.Run or Store.Run running?): events of other processes are seen by polling, "+
			"and views and checkpoints cost more"
	}
	return h
}

// relayHealth derives the relay's health from its rows, so it works without a running relay. known is false if no relay
// has ever run.
func (s *Store) relayHealth(ctx context.Context) (h eventstore.Health, known bool, err error) {
	query := progress.Query{Names: []string{"outbox-relay"}, Lag: progress.Unsent}
	found, err := s.readProgress(ctx, query)
	if slices.ContainsFunc(found, hasUnsent) && progress.Refresh(ctx, s.pool, s.cfg.Schema, query.Names...) {
		found, err = s.readProgress(ctx, query)
	}
	found = slices.DeleteFunc(found, func(c progress.Consumer) bool { return c.Kind != registry.Relay })
	if err != nil || len(found) == 0 {
		return h, false, err
	}
	relay := found[len(found)-1]   // the highest version
	var oldest, wait time.Duration // the age of the oldest unsent message in any segment, and in segments without an owner
	var absent, first int
	for _, segment := range relay.Segments {
		age := relay.Age(segment.Oldest)
		oldest = max(oldest, age.Round(time.Millisecond))
		if !segment.Leased {
			if wait == 0 {
				first = segment.Number
			}
			absent++
			wait = max(wait, age)
		}
	}
	h = eventstore.Health{Component: "relay", State: relay.State, Reason: relay.Reason, Since: relay.Since, Ready: relay.State != "stopped"}
	switch {
	case relay.State != "running":
	case wait > maxUnsentAge:
		h.Ready, h.State, h.Since = false, "no owner", time.Now().Add(-wait)
		h.Reason = fmt.Sprintf("no relay owns %d of %d segments (the first is %d), and the oldest unsent message there has waited for %v: start a process that has a broker and the Messaging role",
			absent, len(relay.Segments), first, wait.Round(time.Millisecond))
	case oldest > 0:
		h.Reason = fmt.Sprintf("the oldest unsent message has waited for %v", oldest)
	}
	return h, true, nil
}

func hasUnsent(relay progress.Consumer) bool {
	return slices.ContainsFunc(relay.Segments, func(s progress.Segment) bool { return !s.Oldest.IsZero() })
}
