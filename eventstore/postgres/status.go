package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/statussql"
)

// Status summarizes the store and its consumers for an operator.
type Status struct {
	Schema        string
	SchemaVersion int
	Epoch         EpochInfo
	// SafeHead is the position up to which readers can read. Highest is the highest committed position.
	SafeHead, Highest eventstore.Position
	// Blocker is the transaction that holds back the safe head, or nil.
	Blocker   *Blocker
	Consumers []ConsumerStatus
	// Slots lists the server's replication slots that retain more than a gigabyte of WAL. Daybook itself uses no slots.
	Slots []SlotStatus
}

// SlotStatus describes a lagging replication slot; see pg_replication_slots in the PostgreSQL manual.
type SlotStatus struct {
	Name string
	// Active reports whether a client is reading from the slot.
	Active bool
	// Kept is the number of WAL bytes that the slot retains.
	Kept int64
}

// ConsumerStatus is the state of one segment of one consumer.
type ConsumerStatus struct {
	Consumer, Kind string
	Version        int
	// Segment is the segment's number, from 0. A relay has four segments, and other consumers have one.
	Segment int
	// State is "running", "paused" or "stopped", and Reason explains it. Running means enabled, with or without a
	// worker. A running segment has a Reason only while it waits for newer code.
	State, Reason string
	Since         time.Time
	// Owner is the worker that holds the lease, or empty.
	Owner string
	// NoWorkerSince is when the last worker's lease ended or, if that is unknown, the last commit or change of State. It is
	// zero while a worker holds the lease, and for an inline projection, which needs no worker.
	NoWorkerSince time.Time
	// Applied is the checkpoint: every event at or below it has been processed. An inline projection is never behind.
	Applied eventstore.Position
	// Positions is the distance to the safe head, which is an upper bound on the number of unprocessed events.
	Positions int64
	// Oldest is when the first unprocessed event was recorded, or zero if there is none. For a relay, it refers to the
	// first unsent message. For a consumer of a topic, it refers to the topic's first unprocessed message. If that
	// message is not among the next 1,000 outbox rows, Oldest is the time of the last of those rows.
	Oldest time.Time
	// Parked is the number of blocked partition keys in the segment. It includes keys that are being retried, that wait
	// for an operator, and that are catching up on their queued messages.
	Parked int64
}

// Foreign reports whether Applied is a position in another store, as it is for an inbox. The lag is then unknown here,
// so Positions and Oldest are zero. Use the inbox's Lag method instead.
func (c ConsumerStatus) Foreign() bool { return c.Kind == "inbox" }

// Status returns the state of the store and all its consumers. Its cost depends on the number of consumers and blocked
// keys, not on the number of events.
func (s *Store) Status(ctx context.Context) (Status, error) {
	st := Status{Schema: s.cfg.Schema, SchemaVersion: latestVersion()}
	var err error
	if st.Epoch, err = readEpoch(ctx, s.pool, s.cfg.Schema); err != nil {
		return st, err
	}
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
	p := newPipeline()
	p.add(s.sql.sequenceSettings, nil) // Otherwise the planner may sort the whole outbox to find its first row.
	p.add(s.sql.consumers, func(rows pgx.Rows) (err error) {
		st.Consumers, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (ConsumerStatus, error) {
			return consumerStatus(row, st.SafeHead.Ordinal())
		})
		return err
	}, st.SafeHead.Ordinal())
	if err := s.run(ctx, p); err != nil {
		return st, fmt.Errorf("postgres: read consumers: %w", err)
	}
	rows, _ := s.pool.Query(ctx, statussql.Slots, statussql.SlotLimit) // CollectRows returns the error
	if st.Slots, err = pgx.CollectRows(rows, pgx.RowToStructByPos[SlotStatus]); err != nil {
		return st, fmt.Errorf("postgres: read replication slots: %w", err)
	}
	return st, nil
}

func consumerStatus(row pgx.CollectableRow, head int64) (ConsumerStatus, error) {
	var c ConsumerStatus
	var applied int64
	var oldest, noWorker *time.Time
	err := row.Scan(&c.Consumer, &c.Version, &c.Kind, &c.Segment, &c.State, &c.Reason, &c.Since, &c.Owner, &applied, &oldest, &c.Parked, &noWorker)
	if noWorker != nil {
		c.NoWorkerSince = noWorker.UTC()
	}
	c.Applied = eventstore.PositionAt(applied)
	if c.Foreign() {
		return c, err
	}
	c.Positions = max(head-applied, 0)
	if oldest != nil {
		c.Oldest = oldest.UTC()
	}
	return c, err
}
