package timers

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/worker/headroom"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	defaultLease   = 30 * time.Second
	minLease       = 100 * time.Millisecond
	maxLease       = 24 * time.Hour
	defaultPoll    = time.Second
	minPoll        = time.Millisecond
	defaultBatch   = 500
	defaultGroup   = 100
	defaultWorkers = 4
)

// Config configures a [Runner]. Only Queue is required.
type Config struct {
	// Schema is the PostgreSQL schema of the store. Default "daybook".
	Schema string
	// Queue names the queue to run. Any number of processes may run the same queue.
	Queue string
	// Owner identifies the process to operators. Default: host name, process ID and a random suffix.
	Owner string
	// Lease is how long the timers of an unresponsive process wait for another one. Default 30 s.
	Lease time.Duration
	// Poll is how often an idle runner looks for due timers. Default 1 s.
	Poll time.Duration
	// Ahead is how early timers are claimed. They wait in memory, so that they fire on time. Default 1.25 × Poll, at
	// most half of Lease. A negative value turns it off. So does Clock by default, because a claim hides when a retry is
	// due, and a test must advance its clock that far.
	Ahead time.Duration
	// Batch is the maximum number of timers per claim. A runner holds at most twice as many. Default 500.
	Batch int
	// Group is the maximum number of timers per handler call. If a call fails, its timers are retried one by one to
	// isolate the failure. A hung call delays its group for Timeout. Default 100.
	Group int
	// Workers limits concurrent calls. The pool needs a connection for each, and one for claims. Default 4.
	Workers int
	// Window, if set, adds its places to Workers and to Batch. The handler reports its calls to it.
	Window *headroom.Window
	// Timeout limits the context of a call. A call that does not return soon afterwards is reported as hung, and the
	// first 16 hung calls free their workers. A hung call keeps a single timer leased while the process lives, but
	// releases a group of several. Default: Lease.
	Timeout time.Duration
	// Retry sets the delays between attempts of a failing timer. The runner ignores its attempt limit. To give up, a
	// handler checks [Timer].Attempts and finishes the timer.
	Retry retry.Policy
	// ActiveOnly makes the timers of a draining tenant wait, like those of a suspended one.
	ActiveOnly bool
	// OnShutdown, if set, queues the first statements of the transaction that releases timers when Run ends. It
	// receives the timers for which no call is running.
	OnShutdown func(b *pgx.Batch, released []Timer)
	// Clock, if set, replaces the database's clock in tests.
	Clock func() time.Time
	// Logger receives state changes, hung calls and, at most once a second, failed timers. Default: none.
	Logger *slog.Logger
	// Probe, if set, is called at the points where crash tests kill the process.
	Probe func(point string)
}

// The points passed to Config.Probe.
const (
	ProbeClaimed = "claimed" // after a claim, before the handler is called
	ProbeHandled = "handled" // after the handler succeeded, before the runner records that
)

// validate returns the errors in the settings that derive from those of an application, joined.
func (c Config) validate() error {
	var f service.ConfigErrors
	service.InRange(&f, "Config.Lease", c.Lease, minLease, maxLease, defaultLease)
	service.InRange(&f, "Config.Poll", c.Poll, minPoll, maxLease, defaultPoll)
	service.NonNegative(&f, "Config.Timeout", c.Timeout, cmp.Or(c.Lease, defaultLease))
	err := c.Retry.Validate()
	f.Require(err == nil, "Config.Retry: %w", err)
	return f.Err()
}

func (c Config) withDefaults() Config {
	c.Lease = cmp.Or(c.Lease, defaultLease)
	c.Poll = cmp.Or(c.Poll, defaultPoll)
	if c.Ahead == 0 && c.Clock == nil {
		c.Ahead = min(c.Poll+c.Poll/4, c.Lease/2)
	}
	c.Ahead = max(c.Ahead, 0)
	c.Batch = cmp.Or(c.Batch, defaultBatch)
	c.Group = cmp.Or(c.Group, defaultGroup)
	c.Workers = cmp.Or(c.Workers, defaultWorkers)
	c.Timeout = cmp.Or(c.Timeout, c.Lease)
	c.Window = cmp.Or(c.Window, new(headroom.Window))
	if c.Owner == "" {
		c.Owner = service.OwnerName()
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Probe == nil {
		c.Probe = func(string) {}
	}
	return c
}
