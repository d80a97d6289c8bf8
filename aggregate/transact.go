package aggregate

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/copies"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/command/ability"
)

// Store is one of Daybook's event stores: App.Store(), the result of App.Open, or a memory store. [NewRepository] panics
// for any other value, also for a wrapper that embeds one of these, and [Transact] returns [ErrMisuse]. To observe a store,
// set the App's Config.Observer or Config.Telemetry.
type Store interface {
	eventstore.Appender
	eventstore.StreamReader
}

// HandleOption configures one call of [Repository.Handle] or [Transact].
type HandleOption interface{ applyHandle(*handleConfig) }

type handleConfig struct {
	retry           Retry
	key             *IdempotencyOption
	expectedVersion *eventstore.ExpectedVersion
	refusals        []Refusal
	exclusive       bool
	creates         bool           // see [NewID]
	returns         *returnsOption // may be nil
	discardsState   bool           // see [WithoutState]
	observer        eventstore.Observer
}

// RetryOption is the option that [WithRetry] returns.
type RetryOption struct{ retry Retry }

func (o RetryOption) applyHandle(c *handleConfig)         { c.retry = o.retry }
func (o RetryOption) applyRepository(c *repositoryConfig) { c.retry = o.retry }

// WithRetry sets the retry policy. Pass it to Handle or Transact, or to [NewRepository] for all calls of Handle.
func WithRetry(r Retry) RetryOption { return RetryOption{r} }

// ObserverOption is the option that [WithObserver] returns.
type ObserverOption struct{ observer eventstore.Observer }

func (o ObserverOption) applyHandle(c *handleConfig)         { c.observer = o.observer }
func (o ObserverOption) applyRepository(c *repositoryConfig) { c.observer = o.observer }

// WithObserver reports to o. Pass it to Handle or Transact to observe one command, or to [NewRepository] to observe all
// loads, commands and snapshots of the repository. The default is [eventstore.NopObserver].
func WithObserver(o eventstore.Observer) ObserverOption { return ObserverOption{o} }

// Receipt describes the outcome of [Transact].
type Receipt struct {
	// Token lets a reader wait until it sees the events; see [eventstore.Token]. It is zero if nothing was written.
	// The token of a bus's reply also covers what the command has only read.
	Token eventstore.Token
	// Versions has the version of every stream that was read or written. It is the version after the append, or the
	// loaded version if nothing was written.
	Versions map[eventstore.StreamID]eventstore.Version
	// RecordedAt is the timestamp of all appended events. It is zero if nothing was written.
	RecordedAt time.Time
	// Result is the data passed to [Work.SetResult].
	Result []byte
	// Repeated reports that the command was a duplicate, and that this is the receipt of the original call.
	Repeated bool
	// Attempts is the number of times that the unit of work ran. It is 0 if a duplicate was detected first.
	Attempts int
	// Merged counts the conflicts that were resolved without deciding again; see [Unaffected].
	Merged int

	events map[eventstore.StreamID]int // the number of events written to each stream
}

// Transact executes a command on any number of aggregates, of any types, and stores all their events in one atomic
// append.
//
// run receives a new [Work] and accesses aggregates through [Repository.In]. The append checks the version of every
// aggregate that run has read, including those without new events, and every [Boundary] that it has read. Two commands
// that each read what the other changes therefore cannot both succeed.
// If run decides no events, no version is checked, and only the outcome
// for an idempotency key is stored.
//
// After a conflict or a busy database, Transact calls run again; see [Retry]. run must therefore have no side effects
// except through the Work. If run returns an error, Transact returns it unchanged. If run panics, the panic propagates.
// Nothing is written in either case.
//
// Return a value from run with [Work.SetResult], which stores it for a duplicate. A variable that run sets has its first
// value only in a handler; see [Repository.Handle].
//
// On PostgreSQL, the commands of a process that wait for the same aggregate share a transaction. Each is decided on the
// state that the previous one leaves, before that is committed. If it is not, run is called again, which does not count
// as a retry. The same holds for a cached state that turns out to be stale. Only a state that a read has confirmed can
// lead to an error, a panic or a result without events.
//
// Besides the errors of [Repository.Load] and those of this package, Transact and Handle return:
//
//   - [*eventstore.ConflictError] or [eventstore.ErrBusy] if the retries are exhausted. Try again later.
//   - [*eventstore.InvalidError] for an ID or event that cannot be stored. Correct the field that it names.
//   - [eventstore.ErrStreamClosed] if an aggregate accepts no more events. Treat it as a refusal.
//   - [*eventstore.TakenError] if another stream holds a unique value. It is a refusal.
//   - [eventstore.ErrUnconfirmed] if it is unknown whether the append committed. An unconfirmed append is first sent
//     again with the same event IDs, so it is never stored twice. If this error remains, retry with the same
//     idempotency key, or read the stream before retrying.
//
// See [WithIdempotencyKey] for commands that may be sent more than once. In a
// function that Daybook retries, such as a saga's call or a scheduled job, a command without a key gets one. To
// recognize it in a later attempt, Transact and Handle also decide on the states that the earlier attempt saw.
func Transact(ctx context.Context, store Store, run func(*Work) error, opts ...HandleOption) (Receipt, error) {
	own, err := ability.Own(store)
	if err != nil {
		return Receipt{}, misuse("transact: %v", err)
	}
	c := command{store: own, run: func(w *Work) error { return w.refusal(run(w)) }}
	for _, opt := range opts {
		opt.applyHandle(&c.config)
	}
	if c.config.expectedVersion != nil {
		return Receipt{}, misuse("Transact does not support IfVersion: compare Member.Version instead")
	}
	if c.config.returns != nil || c.config.creates {
		return Receipt{}, misuse("Transact supports neither Returns nor NewID: use daybook.Transaction and Member.Create instead")
	}
	return c.transact(ctx)
}

// transact executes a command that has its store, its function and its options.
func (c *command) transact(ctx context.Context) (_ Receipt, err error) {
	c.abilities = ability.Of(c.store)
	c.operation = "transact"
	c.name = "transact"
	if c.tenant, err = c.abilities.Tenant(ctx); err != nil {
		return Receipt{}, wrapStoreError(c.operation, err)
	}
	handler := copies.From(ctx)
	defer copies.Decide(ctx)()
	ctx = copies.Without(ctx)
	c.requireVersion(ctx)
	c.uses = new(cacheUses)
	defer c.uses.end()
	c.covered, ctx = covered.Take(ctx)
	receipt, err := c.execute(ctx)
	c.cover(err)
	keydetail.NoteCall(ctx, c.effect(receipt, err), err)
	err = c.identifyRefusal(ctx, err)
	c.observe(receipt, err)
	if handler != nil && c.work != nil && !c.work.hasEvents() { // the handler may have used it to read
		handler.NoteUntraced()
	}
	return receipt, err
}
