package consumer

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	defaultLease    = 10 * time.Second
	minLease        = 100 * time.Millisecond
	maxLease        = 24 * time.Hour // PostgreSQL's time-outs end at 24 days
	defaultBatch    = 500
	maxBatch        = 100_000
	defaultAttempts = 5
	defaultParked   = 10_000
	maxParked       = 100_000
)

// DefaultTimeout is how long handlers may take for one transaction where nothing else was said.
const DefaultTimeout = 30 * time.Second

// Config of a worker. The zero value works.
type Config struct {
	// Lease is how long a silent owner keeps the others waiting. Default 10 s.
	Lease time.Duration
	// BatchSize is the greatest number of events of one transaction. Default 500.
	BatchSize int
	// OnFailure says what becomes of an event that fails. Default [ParkSequence].
	OnFailure OnFailure
	// Attempts is how often a failing event is applied before its sequence is parked, or before the consumer stops.
	// Default 5.
	Attempts int
	// RetryBase and RetryCap bound the pauses between attempts at a sequence that is set aside; see [retry.Policy].
	// Default 1 s and 60 s.
	RetryBase, RetryCap time.Duration
	// Budget bounds the retries of sequences that are set aside. Workers of one handler share one. Default: one of the
	// worker's own, with the defaults of [retry.Budget].
	Budget *retry.Budget
	// Classify judges what an Applier returns, except what the connection to Daybook's database says, which is judged
	// before, and events that cannot be decoded or have an unknown type, which are permanent. Default: all is transient.
	Classify eventstore.Classifier
	// MaxParked is how many sequences may be set aside; before the next failing event the consumer stops. Default 10,000.
	MaxParked int
	// Timeout is how long the work of the Applier for one transaction may take: then the context that it got ends, and it has
	// failed. When it ignores that too, it is left: its transaction is rolled back, everything else goes on, and what it does
	// takes no effect any more. Several events of which one has hung are tried again one by one. 0: no bound, and a hung
	// Applier holds its segment; for one that bounds its work itself. What runs code of others wants [DefaultTimeout].
	Timeout time.Duration
	// Clock says when sequences are due. Default [time.Now]. Leases are by the database's clock.
	Clock func() time.Time
	// Logger gets a line per change of state, and one for each sequence that is parked or released and for each redrive that
	// stops, as far as Lines lets it. Default: none.
	Logger *slog.Logger
	// Lines bounds the lines about single sequences. Workers of one handler share one. Default: one of the worker's own.
	Lines *Lines
	// Observer is told of each batch. Default: none.
	Observer eventstore.Observer
	// Home identifies the database to waiters of this process: the pool that the program itself asks. Default: none.
	Home any
	// Probe, for tests, is called with the name of each place where a crash would hurt most. Default: none.
	Probe func(place string)

	calls *abandoned // handlers that were left; those of the process
}

// OnFailure says what becomes of an event that fails.
type OnFailure uint8

const (
	// ParkSequence sets the event's sequence aside, in the transaction of the checkpoint. It is tried again when it is due,
	// and everything else goes on.
	ParkSequence OnFailure = iota
	// StopConsumer tries the event again in place, with growing pauses, while everything waits, and stops the consumer just
	// before it when it has had its attempts.
	StopConsumer
)

// The places that Config.Probe is told.
const (
	// ProbeApplied: the effects are in the transaction, which is not committed.
	ProbeApplied = "applied"
	// ProbeCommitted: the transaction is committed, and the worker does not know it yet.
	ProbeCommitted = "committed"
	// ProbeParked: a sequence was set aside, and the transaction is committed.
	ProbeParked = "parked"
	// ProbeRetried: the letter of a sequence was tried again, and how that ended is committed.
	ProbeRetried = "retried"
	// ProbeDrained: what is queued behind a letter went on, and the transaction is committed.
	ProbeDrained = "drained"
	// ProbeReleased: a sequence was released, and the transaction is committed.
	ProbeReleased = "released"
	// ProbeTaken: the lease is taken, and nothing is read.
	ProbeTaken = "taken"
)

// Validate joins all faults.
func (c Config) Validate() error {
	var f service.ConfigErrors
	service.InRange(&f, "Config.Lease", c.Lease, minLease, maxLease, defaultLease)
	service.InRange(&f, "Config.BatchSize", c.BatchSize, 1, maxBatch, defaultBatch)
	service.NonNegative(&f, "Config.Attempts", c.Attempts, defaultAttempts)
	err := c.policy().Validate()
	f.Require(err == nil || c.Attempts < 0, "Config.RetryBase, Config.RetryCap: %v, %v: %w", c.RetryBase, c.RetryCap, err)
	service.NonNegative(&f, "Config.Timeout", c.Timeout, DefaultTimeout)
	f.Require(c.OnFailure <= StopConsumer, "Config.OnFailure: %d: must be ParkSequence or StopConsumer", c.OnFailure)
	service.InRange(&f, "Config.MaxParked", c.MaxParked, 1, maxParked, defaultParked)
	return f.Err()
}

// LeaseOrDefault returns the lease that workers use.
func (c Config) LeaseOrDefault() time.Duration { return cmp.Or(c.Lease, defaultLease) }

func (c Config) policy() retry.Policy {
	return retry.Policy{Attempts: c.Attempts, Base: c.RetryBase, Cap: c.RetryCap}
}

func (c Config) withDefaults() Config {
	c.MaxParked = cmp.Or(c.MaxParked, defaultParked)
	if c.Budget == nil {
		c.Budget = new(retry.Budget)
	}
	c.Lease = c.LeaseOrDefault()
	c.BatchSize = cmp.Or(c.BatchSize, defaultBatch)
	c.Attempts = cmp.Or(c.Attempts, defaultAttempts)
	if c.calls == nil {
		c.calls = processAbandoned
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Lines == nil {
		c.Lines = new(Lines)
	}
	if c.Observer == nil {
		c.Observer = eventstore.NopObserver{}
	}
	if c.Probe == nil {
		c.Probe = func(string) {}
	}
	return c
}
