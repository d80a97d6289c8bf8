package commands

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	defaultWorkers  = 64
	maxWorkers      = 1024
	defaultBatch    = 100
	defaultTimeout  = 30 * time.Second
	defaultAttempts = 5
	defaultKeep     = 24 * time.Hour
	defaultClean    = time.Minute

	// maxPlaces limits the commands that run without a worker.
	maxPlaces = 4096
)

// Config configures a [Dispatcher]. The zero value is ready to use.
type Config struct {
	// Workers limits the commands that this process runs at once. They always have different targets. While the workers
	// are busy, other command types and tenants can use a quarter more, up to 32.
	//
	// By default there are 64, and up to 4,096 further calls of sagas and of your own handlers may be in flight. Each type
	// gets more only while its commands wait, and its latency and its errors do not rise.
	Workers int
	// BatchSize is the number of commands that are read at once, and that are claimed at once for a target. While commands
	// of two neighbouring classes wait, the lower class gets one in about that many turns.
	//
	// Only spare workers start while BatchSize results are uncommitted, and none while twice as many are. Calls beyond the
	// workers raise those numbers. That limits the commands that run again after a process crashes. Default 100.
	BatchSize int
	// Timeout limits the time for all attempts of one command. Under RetryFor or the Retry of a saga's step, it limits
	// each attempt instead. The command's own deadline may be earlier. Default 30 s.
	//
	// The timeout starts again after the command has waited for an unavailable database, for a lock on the store's
	// tables (such as that of CREATE INDEX), or for an overloaded gate ([bus.Admit]). An outage on a handler's own
	// connections counts as a wait only if the store's database is unavailable too.
	//
	// After a command times out, the commands that were already queued for its target share one more Timeout. Those
	// that have not started by then fail with [CodeTargetHung].
	Timeout time.Duration
	// Attempts is the number of times a command is tried if it fails with an error other than a refusal, such as a
	// conflict or an unreachable service. Default 5. The default leaves out the pauses of [bus.RetryAfter] for up to a
	// day, and so does RetryFor. If Attempts is set, every call and every pause counts.
	Attempts int
	// RetryFor is how long a failing command is retried, counted from its first failure. The dispatcher gives up when
	// both RetryFor and Attempts are used up. The second attempt follows at once, unless it is a saga's call or many
	// commands of its type are failing. The delay then doubles from about 250 ms to 30 s. A waiting command occupies no
	// worker, but later commands of its target wait with it.
	//
	// Default 0, which allows only Attempts in quick succession; 15 minutes in a daybook.App that sets neither Attempts
	// nor Timeout. The Retry of a saga's step replaces both RetryFor and Attempts.
	RetryFor time.Duration
	// Lease is how long other processes wait before they take over the commands of an unresponsive dispatcher. Default
	// 10 s.
	Lease time.Duration
	// WaitForHandler is how long a command of an unknown type waits for a process that has its handler, as during a
	// rolling deploy. The time counts from when the command was sent. Later commands of its target wait with it. When
	// the time is up, the command fails and is not retried. The same applies if a handler loads an event of an unknown
	// type. Default 0, which fails such commands at once; 2 minutes in a daybook.App.
	//
	// A command that this code might misread (see [bus.Upcasters]), that has a value in a new field with the tag
	// oldcode:"wait", or whose handler loads an event of a newer version, waits and then fails. For these cases, 0 means
	// 2 minutes. A saga's call with a value in an unknown field also waits, and then runs without that field.
	WaitForHandler time.Duration
	// KeepOperations is how long an operation can be queried after it finishes. Enqueuing the same key after that
	// creates a new operation with the same ID. It gets the first outcome if the store still has the key. The
	// operation of a failed command stays until an operator retries or dismisses the command. Default 24 h.
	KeepOperations time.Duration
	// CleanEvery is the interval at which older operations are removed. Default 1 min.
	CleanEvery time.Duration
	// Logger receives the dispatcher's state changes and failed commands. Other commands are not logged. Default:
	// slog.Default(). Use slog.New(slog.DiscardHandler) to disable logging.
	Logger *slog.Logger
	// Observer is notified of each commit of results in this process. Through is zero for commands that have waited.
	// Default: none.
	Observer eventstore.Observer
	// Wake is called after replies are stored, so that a relay publishes them at once. Pass the store's Wake method.
	// Without it, the relay finds them within a second.
	Wake func()
	// Clock returns the current time for KeepOperations. Default: the database's clock.
	Clock func() time.Time
	// RetryClock lets a test skip the waits between attempts: advancing it shortens them, and uses up RetryFor, by the
	// same time. The waits also pass in real time, so a stopped clock does not freeze them. Default: Clock; in a
	// daybook.App, then the App's Clock.
	RetryClock func() time.Time
	// ExactRetryClock makes the waits pass by RetryClock alone, so a stopped clock freezes them. It has no effect without
	// a RetryClock. daybooktest.StartAt sets it.
	ExactRetryClock bool

	probe  func(point string)
	places int // maxPlaces unless Workers is set
}

// Points at which Config.probe is called for tests, in addition to those of packages lease and consumer.
const (
	probeRan     = "ran"     // commands have finished, but their results are not committed
	probePartial = "partial" // some results are committed, and other commands are unfinished
	probeReplied = "replied" // the replies are written, but not committed
)

func (c Config) leaseConfig() lease.Config {
	return lease.Config{Lease: c.Lease, BatchSize: c.BatchSize, Logger: c.Logger, Observer: c.Observer, Probe: c.probe}
}

func (c Config) validate() error {
	var f service.ConfigErrors
	f.Add(c.leaseConfig().Validate())
	service.InRange(&f, "Config.Workers", c.Workers, 1, maxWorkers, defaultWorkers)
	service.NonNegative(&f, "Config.Attempts", c.Attempts, defaultAttempts)
	service.NonNegative(&f, "Config.Timeout", c.Timeout, defaultTimeout)
	service.NonNegative(&f, "Config.KeepOperations", c.KeepOperations, defaultKeep)
	service.NonNegative(&f, "Config.CleanEvery", c.CleanEvery, defaultClean)
	f.Require(c.WaitForHandler >= 0, "Config.WaitForHandler: %v: must be positive, or 0 for no wait", c.WaitForHandler)
	f.Require(c.RetryFor >= 0, "Config.RetryFor: %v: must be positive, or 0 to rely on Attempts alone", c.RetryFor)
	return f.Err()
}

func (c Config) withDefaults() Config {
	if c.Workers == 0 {
		c.Workers, c.places = defaultWorkers, maxPlaces
	}
	c.Lease = cmp.Or(c.Lease, lease.DefaultDuration)
	c.BatchSize = cmp.Or(c.BatchSize, defaultBatch)
	c.Timeout = cmp.Or(c.Timeout, defaultTimeout)
	c.Attempts = cmp.Or(c.Attempts, defaultAttempts)
	c.KeepOperations = cmp.Or(c.KeepOperations, defaultKeep)
	c.CleanEvery = cmp.Or(c.CleanEvery, defaultClean)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.Wake == nil {
		c.Wake = func() {}
	}
	if c.RetryClock == nil {
		c.RetryClock = c.Clock
	}
	if c.probe == nil {
		c.probe = func(string) {}
	}
	return c
}
