package postgres

import (
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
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
	// It is empty if the server refuses to show them.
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
	// For an inbox, it is a position in the producer's store, and Positions and Oldest are zero.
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

// Defect is an inconsistency in the stored data that Daybook cannot have caused.
type Defect struct {
	Stream string // empty for a defect of a sequence or a table partition
	Detail string
}

// String describes the defect in one line.
func (d Defect) String() string {
	if d.Stream == "" {
		return d.Detail
	}
	return fmt.Sprintf("stream %q: %s", d.Stream, d.Detail)
}

// EpochInfo identifies a store's history and the database that holds it.
type EpochInfo struct {
	Epoch      uuid.UUID
	CreatedAt  time.Time
	Partitions int
	// MadeFor is the cluster and database recorded with the epoch. Found is the cluster and database of the current
	// connection. They differ after a restore or a copy, until you run `daybook epoch`.
	MadeFor, Found string
}

// Blocker describes a transaction that holds back the safe head.
type Blocker struct {
	// PID is the backend's process ID, or 0 for a prepared transaction.
	PID int
	// Prepared is the identifier of a prepared transaction. It is empty for other transactions.
	Prepared string
	// Application and State come from pg_stat_activity.
	Application, State string
	// Age is how long the transaction has been open or prepared.
	Age time.Duration
	// Above is the position above which the transaction may write.
	Above eventstore.Position
}

// String describes the blocker and the remedy in one line.
func (b Blocker) String() string {
	if b.PID == 0 {
		return fmt.Sprintf("prepared transaction %q (for %s) holds the head at position %s: COMMIT PREPARED or ROLLBACK PREPARED it",
			b.Prepared, b.Age.Round(time.Millisecond), b.Above)
	}
	return fmt.Sprintf("process %d (%q, %s, open for %s) holds the head at position %s: wait for it, or end it with pg_terminate_backend",
		b.PID, b.Application, b.State, b.Age.Round(time.Millisecond), b.Above)
}
