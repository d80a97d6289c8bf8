package consumer

import (
	"cmp"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// DefaultTimeout is the usual value of Config.Timeout for consumers that run user code.
const DefaultTimeout = 30 * time.Second

// Config configures a worker. The zero value is valid.
type Config struct {
	// OnFailure selects the response to a failed event. Default [KeepWhole].
	OnFailure OnFailure
	// Classify decides the kind of an Applier's error. It is not called for errors of the store's own connection, nor for
	// undecodable events and unknown types, which are permanent. Default: every error is transient.
	Classify eventstore.Classifier
	// Timeout limits the Applier's work for one transaction. When it expires, the Applier's context ends and the attempt
	// has failed. An Applier that still does not return is abandoned and its transaction is rolled back. The events of
	// a batch that has timed out are retried one at a time. 0 means no limit, for an Applier that limits its own work.
	Timeout time.Duration
	// Home is the application's own pool. Waiters in this process compare it with theirs, to check that the worker uses
	// the same database. Default: none.
	Home any

	// With StopConsumer, the consumer stops after Attempts. It also stops at a failure that would exceed MaxParked.
	lease.Config

	calls *abandonedHandlers // default: processAbandoned
}

// OnFailure is a consumer's response to a failed event.
type OnFailure uint8

const (
	// KeepWhole is BlockKey, except that a worker which keeps to Spec.WholeAppends applies no part of a commit. It blocks
	// the key from the start of the commit. If the commit has other keys too, the worker or the tenant waits before it.
	KeepWhole OnFailure = iota
	// StopConsumer retries the event with backoff while all other events wait. When its attempts are used up, the consumer
	// stops before the event.
	StopConsumer
	// BlockKey blocks the event's partition key and retries the event later. Other keys continue.
	BlockKey
)

// The points that are passed to Config.Probe, besides [lease.ProbeTaken].
const (
	ProbeApplied   = "applied"   // the effects are in the transaction, which is not committed
	ProbeCommitted = "committed" // the transaction is committed, but the worker has not recorded that
	ProbeParked    = "parked"    // a new dead letter is committed
	ProbeRetried   = "retried"   // the result of a retry is committed
	ProbeDrained   = "drained"   // a page of a key's queue is committed
	ProbeReleased  = "released"  // the release of a key is committed
)

// Validate returns the joined errors of all invalid fields.
func (c Config) Validate() error {
	var f service.ConfigErrors
	f.Add(c.Config.Validate())
	service.NonNegative(&f, "Config.Timeout", c.Timeout, DefaultTimeout)
	f.Require(c.OnFailure <= BlockKey, "Config.OnFailure: %d: must be KeepWhole, Park or Stop", c.OnFailure)
	return f.Err()
}

// LeaseOrDefault returns the lease duration that workers use.
func (c Config) LeaseOrDefault() time.Duration { return cmp.Or(c.Lease, lease.DefaultDuration) }
