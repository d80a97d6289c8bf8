package aggregate

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
)

// Store is what an aggregate needs of an event store; every engine has it.
type Store interface {
	eventstore.Appender
	eventstore.StreamReader
}

// HandleOption changes one call of [Repository.Handle] or [Transact].
type HandleOption interface{ applyHandle(*handleConfig) }

type handleConfig struct {
	retry           Retry
	key             *IdempotencyOption
	expectedVersion *eventstore.ExpectedVersion
	refusals        []Refusal
	exclusive       bool
	observer        eventstore.Observer
}

// RetryOption is made by [WithRetry].
type RetryOption struct{ retry Retry }

func (o RetryOption) applyHandle(c *handleConfig)         { c.retry = o.retry }
func (o RetryOption) applyRepository(c *repositoryConfig) { c.retry = o.retry }

// WithRetry sets how a command is tried again, for one call or, given to [NewRepository], for all calls of Handle.
func WithRetry(r Retry) RetryOption { return RetryOption{r} }

// ObserverOption is made by [WithObserver].
type ObserverOption struct{ observer eventstore.Observer }

func (o ObserverOption) applyHandle(c *handleConfig)         { c.observer = o.observer }
func (o ObserverOption) applyRepository(c *repositoryConfig) { c.observer = o.observer }

// WithObserver tells o about commands, for one call or, given to [NewRepository], about all loads, commands and snapshots
// of the repository. Default: [eventstore.NopObserver].
func WithObserver(o eventstore.Observer) ObserverOption { return ObserverOption{o} }

// Receipt says what a transaction did.
type Receipt struct {
	// Token is what a reader waits for to see what was written; see [eventstore.Token]. It is zero when nothing was.
	Token eventstore.Token
	// Versions holds the version of every stream that was touched: after the append, or as read when nothing was
	// written.
	Versions map[eventstore.StreamID]eventstore.Version
	// RecordedAt is the time stored in all events of the transaction; zero when nothing was written.
	RecordedAt time.Time
	// Result is what [Work.SetResult] was given.
	Result []byte
	// Repeated: the command's key was known, and this is the outcome of the first call, which wrote what is told here.
	Repeated bool
	// Attempts is how often the work was run, from 1; 0 when a repeat was recognised before.
	Attempts int
	// Merged is how often what was decided was put behind events that left it right; see [Unaffected].
	Merged int

	events map[eventstore.StreamID]int // of the whole command, by stream
}

// Transact runs a unit of work over any number of aggregates, of any types, and stores everything that it decided in
// one append: all of it, or nothing.
//
// run gets a fresh [Work] and reaches aggregates through [Repository.In]. An aggregate that was read but has nothing to
// write is checked in the append: if it moved on since it was read, that is a conflict too, so what was decided holds
// for all that was read. After a conflict, or when the database was busy, everything is run again from the start, as
// [Retry] says; run must therefore have no effects but through the Work. When run writes nothing, nothing is checked
// and nothing sent, but for the outcome of a command with a key.
//
// An error of run comes back as it is and nothing is written. When the tries are used up, the last error comes back
// wrapped: an [*eventstore.ConflictError], or one that matches [eventstore.ErrBusy]. An append whose answer was lost is
// sent again under the same event ids, so that the caller gets a certain answer; only if that fails too, the error
// matches [eventstore.ErrUnconfirmed]. A panic of run passes through, and nothing is written.
//
// See [WithIdempotencyKey] for commands that may be sent more than once, and [Exclusive] for streams that are written
// all the time.
func Transact(ctx context.Context, store Store, run func(*Work) error, opts ...HandleOption) (Receipt, error) {
	c := command{store: store, operation: "transact", name: "transact", run: run}
	for _, opt := range opts {
		opt.applyHandle(&c.config)
	}
	if c.config.expectedVersion != nil {
		return Receipt{}, misuse("IfVersion was given to Transact, which does not know the aggregate that is meant: compare Member.Version in the work")
	}
	// Only under the command's key is this call known to be the handler's one append.
	if want := versionFromContext(ctx); want != nil && c.config.key == nil && keyFromContext(ctx) != nil {
		c.run = func(w *Work) error {
			err := run(w)
			return cmp.Or(w.checkVersion(keydetail.TargetFrom(ctx), *want), err)
		}
	}
	receipt, err := c.execute(ctx)
	c.observe(receipt, err)
	return receipt, err
}

// checkVersion compares want with the aggregate that target names, if the work has read exactly one such aggregate.
func (w *Work) checkVersion(target string, want eventstore.ExpectedVersion) error {
	_, streams, _ := w.writes()
	streams = slices.DeleteFunc(streams, func(s eventstore.OutcomeStream) bool { return s.Stream.ID != target && s.Stream.String() != target })
	if len(streams) != 1 {
		return nil
	}
	if have := streams[0].Version - eventstore.Version(streams[0].Events); !want.Holds(have) {
		return &VersionError{Stream: streams[0].Stream, Want: want, Have: have}
	}
	return nil
}
