package eventstore

import "time"

// Observer receives notifications from Daybook's components, for metrics and traces. Its methods are called
// synchronously from many goroutines, so they must be fast and must not block. Embed [NopObserver] to implement only
// some methods, and to keep compiling when methods are added.
type Observer interface {
	// ObserveAppend is called after each append, including failed ones.
	ObserveAppend(AppendObservation)
	// ObserveBatch is called after a consumer commits or abandons a batch.
	ObserveBatch(BatchObservation)
	// ObserveFailure is called after a failed attempt to process a message is recorded. It is also called for
	// [Environment] failures, which are not recorded.
	ObserveFailure(FailureObservation)
	// ObserveParked is called when a worker takes over a consumer, and whenever its blocked keys change.
	ObserveParked(ParkedObservation)
	// ObserveWait is called after each wait for a consistency token.
	ObserveWait(WaitObservation)
	// ObservePublish is called after each attempt by a relay to publish a page of messages.
	ObservePublish(PublishObservation)
	// ObserveLoad is called after each load of an aggregate.
	ObserveLoad(LoadObservation)
	// ObserveCommand is called after each command.
	ObserveCommand(CommandObservation)
	// ObserveSnapshot is called for each snapshot that was due, whether or not it was stored.
	ObserveSnapshot(SnapshotObservation)
	// ObserveAdmission is called for each request that admission control admits or rejects.
	ObserveAdmission(AdmissionObservation)
}

// AppendObservation describes one append.
type AppendObservation struct {
	Streams, Events int
	Duration        time.Duration
	Err             error // nil if the append was stored
}

// BatchObservation describes one batch of a consumer.
type BatchObservation struct {
	Consumer string
	Version  int
	Events   int
	// Through is the position up to which all events are applied.
	Through Position
	// Marks lists the partitions that the batch advanced beyond Through. It is set only for events from a subscription.
	Marks    []Mark
	Duration time.Duration
	Err      error // nil if the batch was committed
}

// FailureObservation describes one failed attempt to process a message.
type FailureObservation struct {
	Consumer string
	Version  int
	// Topic is set for a relay's message. Type is the message's type.
	Topic, Type string
	Kind        FailureKind
	// Attempt is the number of attempts, including this one. It is 0 for an [Environment] failure.
	Attempt int
	// Parked reports that the message is not retried until an operator redrives it.
	Parked bool
	Err    error
}

// ParkedObservation counts a consumer's blocked partition keys in the partitions that the worker owns.
type ParkedObservation struct {
	Consumer string
	Version  int
	// Retrying keys are retried automatically. Parked keys wait for an operator. Draining keys are processing the
	// messages that queued up while they were blocked.
	Retrying, Parked, Draining int
	// Oldest is the earliest time at which one of these keys was blocked, or zero if there are none.
	Oldest time.Time
}

// WaitObservation describes one wait for a consistency token.
type WaitObservation struct {
	Consumers []string
	Duration  time.Duration
	Err       error // nil if the token was reached
}

// PublishObservation describes one attempt by a relay to publish a page of messages.
type PublishObservation struct {
	// Messages and Heads count the messages that the broker accepted. A head message has no payload, and only states
	// how far a partition has been published.
	Messages, Heads int
	// Through is the position up to which all messages are published, if Err is nil.
	Through  Position
	Duration time.Duration
	Err      error // nil if the broker accepted all messages; otherwise the rest are retried
}

// LoadObservation describes one load of an aggregate.
type LoadObservation struct {
	Category string
	// Events is the number of events that were applied to the state.
	Events int
	// Cached reports that the load started from the in-process cache, and Snapshot that it started from a snapshot. If
	// both are false, the whole stream was replayed.
	Cached, Snapshot bool
	// Overshoot is the number of events applied beyond the bound of the snapshot policy, because snapshots were late or
	// lost. See package snapshot.
	Overshoot int
	Duration  time.Duration
	Err       error
}

// CommandObservation describes one command.
type CommandObservation struct {
	// Name is the command's type, or a description of the call such as "handle account".
	Name string
	// Attempts is the number of times that the decision ran. Merged is the number of times that its events were
	// appended after concurrent events that did not affect the decision.
	Attempts, Merged int
	// Repeated reports that the idempotency key was already used, and the stored outcome was returned.
	Repeated bool
	Events   int
	Duration time.Duration
	Err      error // nil if the command succeeded
}

// SnapshotObservation describes a snapshot that was due.
type SnapshotObservation struct {
	Category string
	Bytes    int
	// Dropped reports that the snapshot was skipped because the queue was full. The next command tries again.
	Dropped  bool
	Duration time.Duration
	Err      error // nil if the snapshot was stored
}

// AdmissionObservation describes one decision of admission control.
type AdmissionObservation struct {
	// Class is the request's priority class, and Tenant is its tenant.
	Class, Tenant string
	// Waited is the time that the request spent in the queue.
	Waited time.Duration
	// Queue is the number of waiting requests, and Limit the concurrency limit, at the time of the decision.
	Queue, Limit int
	Err          error // nil if the request was admitted
}

// NopObserver is an [Observer] whose methods do nothing.
type NopObserver struct{}

// ObserveAppend does nothing.
func (NopObserver) ObserveAppend(AppendObservation) {}

// ObserveBatch does nothing.
func (NopObserver) ObserveBatch(BatchObservation) {}

// ObserveFailure does nothing.
func (NopObserver) ObserveFailure(FailureObservation) {}

// ObserveParked does nothing.
func (NopObserver) ObserveParked(ParkedObservation) {}

// ObserveWait does nothing.
func (NopObserver) ObserveWait(WaitObservation) {}

// ObservePublish does nothing.
func (NopObserver) ObservePublish(PublishObservation) {}

// ObserveLoad does nothing.
func (NopObserver) ObserveLoad(LoadObservation) {}

// ObserveCommand does nothing.
func (NopObserver) ObserveCommand(CommandObservation) {}

// ObserveSnapshot does nothing.
func (NopObserver) ObserveSnapshot(SnapshotObservation) {}

// ObserveAdmission does nothing.
func (NopObserver) ObserveAdmission(AdmissionObservation) {}

var _ Observer = NopObserver{}
