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
	defaultWorkers  = 8
	maxWorkers      = 1024
	defaultBatch    = 100
	defaultTimeout  = 30 * time.Second
	defaultAttempts = 5
	defaultKeep     = 24 * time.Hour
	defaultClean    = time.Minute
)

// Config of a [Dispatcher]. The zero value works.
type Config struct {
	// Workers is how many commands this process runs at once, never two of one target. Default 8; 64 in a daybook.App.
	Workers int
	// BatchSize is how many commands are read at once, and buffered per target. No command starts while that many results
	// are uncommitted, so at most BatchSize + Workers commands of a process run again after its crash. Default 100.
	BatchSize int
	// Timeout is how long one command may take, with all its attempts; its own deadline may be sooner. Time during which
	// the database is unavailable or locked, or a gate ([bus.Admit]) sends commands away does not count. Default 30 s.
	Timeout time.Duration
	// Attempts is how often a command is tried that fails for another reason than that of its domain: conflicts, a service
	// that does not answer. Default 5.
	Attempts int
	// Lease is how long a dispatcher that fell silent keeps the others from taking over its commands. Default 10 s.
	Lease time.Duration
	// WaitForHandler is how long after it was sent a command of an unknown type waits for a process that has its handler,
	// as during a rolling deploy. Later commands of its target wait with it. Older commands
	// fail. Default 0: they fail at once. The same holds for a command whose handler loads an event of an unknown type.
	//
	// A command with a value in an added field waits likewise, and then runs without that field. A command that this code
	// might misread (see [bus.Upcasters]), or whose handler loads a newer event, waits and then fails; for these, 0 means
	// 2 minutes.
	WaitForHandler time.Duration
	// KeepOperations is how long an operation can be asked for after its end. Default 24 h.
	KeepOperations time.Duration
	// CleanEvery is how often operations that are older are removed. Default 1 min.
	CleanEvery time.Duration
	// Logger gets a line per change of the dispatcher's state and per command that failed, and none for any other command.
	// Default: slog.Default(); slog.New(slog.DiscardHandler) is for who wants none.
	Logger *slog.Logger
	// Observer is told of each commit of results, in the process that holds the lease. Default: none.
	Observer eventstore.Observer
	// Wake, usually that of the store, is called after replies were stored, so that a relay publishes them at once. Without it
	// the relay looks within a second.
	Wake func()
	// Clock says which operations are old enough to go. Default: the clock of the database.
	Clock func() time.Time

	probe func(place string)
}

// The places that Config.probe is told, besides those of the consumer.
const (
	probeRan     = "ran"     // the commands of a batch have ended, and nothing of that is committed
	probeTold    = "told"    // some ends are committed, and other commands are unfinished
	probeReplied = "replied" // the replies are in the transaction, which is not committed
)

func (c Config) leaseConfig() lease.Config {
	return lease.Config{Lease: c.Lease, BatchSize: c.BatchSize, Logger: c.Logger, Observer: c.Observer, Probe: c.probe}
}

// validate joins all faults.
func (c Config) validate() error {
	var f service.ConfigErrors
	f.Add(c.leaseConfig().Validate())
	service.InRange(&f, "Config.Workers", c.Workers, 1, maxWorkers, defaultWorkers)
	service.NonNegative(&f, "Config.Attempts", c.Attempts, defaultAttempts)
	service.NonNegative(&f, "Config.Timeout", c.Timeout, defaultTimeout)
	service.NonNegative(&f, "Config.KeepOperations", c.KeepOperations, defaultKeep)
	service.NonNegative(&f, "Config.CleanEvery", c.CleanEvery, defaultClean)
	f.Require(c.WaitForHandler >= 0, "Config.WaitForHandler: %v: must be positive, or 0 for no wait", c.WaitForHandler)
	return f.Err()
}

func (c Config) withDefaults() Config {
	c.Workers = cmp.Or(c.Workers, defaultWorkers)
	c.Lease = cmp.Or(c.Lease, lease.DefaultDuration)
	c.BatchSize = cmp.Or(c.BatchSize, defaultBatch)
	c.Timeout = cmp.Or(c.Timeout, defaultTimeout)
	c.Attempts = cmp.Or(c.Attempts, defaultAttempts)
	c.KeepOperations = cmp.Or(c.KeepOperations, defaultKeep)
	c.CleanEvery = cmp.Or(c.CleanEvery, defaultClean)
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.Wake == nil {
		c.Wake = func() {}
	}
	if c.probe == nil {
		c.probe = func(string) {}
	}
	return c
}
