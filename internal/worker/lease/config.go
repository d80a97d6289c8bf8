package lease

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	// DefaultDuration is the default of Config.Lease.
	DefaultDuration = 10 * time.Second

	minDuration     = 100 * time.Millisecond
	maxDuration     = 24 * time.Hour // PostgreSQL's timeouts cannot exceed 24 days
	defaultBatch    = 500
	maxBatch        = 100_000
	defaultAttempts = 5
	defaultParked   = 10_000
	maxParked       = 100_000
)

// ProbeTaken is passed to Config.Probe when the lease is acquired and nothing has been read.
const ProbeTaken = "taken"

// Config holds the settings that all kinds of workers have. The zero value is valid.
type Config struct {
	// Lease is how long an owner that has stopped renewing keeps other processes from taking over. Default 10 s.
	Lease time.Duration
	// BatchSize is the maximum number of messages per commit. Default 500.
	BatchSize int
	// Attempts is how often a message is tried before its key is parked. Default 5.
	Attempts int
	// RetryBase and RetryCap bound the delay between attempts; see [retry.Policy]. Default 1 s and 60 s.
	RetryBase, RetryCap time.Duration
	// MaxParked is the maximum number of blocked keys per segment. Default 10,000.
	MaxParked int
	// Budget limits the rate of retries. Default: a new [retry.Budget].
	Budget *retry.Budget
	// Clock decides when retries are due. Default [time.Now]. Leases use the database's clock.
	Clock func() time.Time
	// Logger receives the worker's changes of state and the lines of [parking.LogLimiter]. Default: none.
	Logger *slog.Logger
	// Observer receives batches, failures and the counts of blocked keys. Default: none.
	Observer eventstore.Observer
	// Probe is called at the points where tests inject crashes. Default: none.
	Probe func(point string)

	limiter *parking.LogLimiter
}

// Validate returns the joined errors of all invalid fields.
func (c Config) Validate() error {
	var f service.ConfigErrors
	service.InRange(&f, "Config.Lease", c.Lease, minDuration, maxDuration, DefaultDuration)
	service.InRange(&f, "Config.BatchSize", c.BatchSize, 1, maxBatch, defaultBatch)
	service.NonNegative(&f, "Config.Attempts", c.Attempts, defaultAttempts)
	err := c.policy().Validate()
	f.Require(err == nil || c.Attempts < 0, "Config.RetryBase, Config.RetryCap: %v, %v: %w", c.RetryBase, c.RetryCap, err)
	service.InRange(&f, "Config.MaxParked", c.MaxParked, 1, maxParked, defaultParked)
	return f.Err()
}

func (c Config) policy() retry.Policy {
	return retry.Policy{Attempts: c.Attempts, Base: c.RetryBase, Cap: c.RetryCap}
}

// WithDefaults fills in the defaults. Workers that are given the same result share its retry budget and log limit.
func (c Config) WithDefaults() Config {
	c.Lease = cmp.Or(c.Lease, DefaultDuration)
	c.BatchSize = cmp.Or(c.BatchSize, defaultBatch)
	c.Attempts = cmp.Or(c.Attempts, defaultAttempts)
	c.MaxParked = cmp.Or(c.MaxParked, defaultParked)
	c.Budget = cmp.Or(c.Budget, new(retry.Budget))
	c.limiter = cmp.Or(c.limiter, new(parking.LogLimiter))
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Observer == nil {
		c.Observer = eventstore.NopObserver{}
	}
	if c.Probe == nil {
		c.Probe = func(string) {}
	}
	return c
}
