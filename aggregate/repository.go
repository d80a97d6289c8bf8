package aggregate

import (
	"cmp"
	"context"
	"fmt"
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/instrument"
	"github.com/daybook-go/daybook/snapshot"
)

// Repository loads aggregates of one type and executes commands on them. It is safe for concurrent use.
//
// A command reads the aggregate's whole stream, unless its state is cached; see [WithCache]. Use [WithSnapshots] for
// streams of more than a few hundred events.
type Repository[S, E any] struct {
	store       Store
	typ         *Type[S, E]
	retry       Retry
	observer    eventstore.Observer
	snapshots   *snapshots[S]   // nil without WithSnapshots
	periods     *periods        // nil without StartsOverAt
	copier      *stateCopier[S] // nil if states of this type cannot be copied; retries then reload them
	cache       *cache[S]       // nil without a cache
	misses      missRate
	generations cacheGenerations
	erasures    *erasureTracker
	useQueues   bool
}

// Option configures a [Repository]. See [WithSnapshots], [WithCache], [WithObserver], [WithRetry] and [WithoutLanes].
type Option interface{ applyRepository(*repositoryConfig) }

type repositoryConfig struct {
	retry         Retry
	snapshotStore snapshot.Store
	policy        snapshot.Policy
	observer      eventstore.Observer
	noQueues      bool
	cacheBytes    *int // nil without WithCache
}

type optionFunc func(*repositoryConfig)

func (f optionFunc) applyRepository(c *repositoryConfig) { f(c) }

// WithSnapshots stores snapshots in s, so that a load reads only the events after the latest one. s must belong to the
// repository's event store, and policy determines when a snapshot is due. With an App, use App.Snapshots instead.
//
//	aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(100))
//
// Snapshots are stored in the background, one at a time. If more than Policy.Queue are waiting, further ones are
// dropped and become due again later. Call [SnapshotKeeper.Drain] before closing the store.
//
// A state that would not decode exactly gets no snapshot, and a warning names the field. Examples are a value in a
// field tagged "-", a time that is not in UTC, and two references to one map.
//
// [NewRepository] panics if the event store is bound to a caller's transaction, because the background goroutine would
// use that transaction concurrently.
func WithSnapshots(s snapshot.Store, policy snapshot.Policy) Option {
	return optionFunc(func(c *repositoryConfig) { c.snapshotStore, c.policy = s, policy })
}

// NewRepository returns a repository for aggregates of type typ in store. With an App, use daybook.Aggregate instead.
//
// It panics if store or typ is nil, or if store is not comparable with ==. With snapshots or a cache, it also panics if
// the codec cannot encode every field of the state. The message names the field and the remedy.
func NewRepository[S, E any](store Store, typ *Type[S, E], opts ...Option) *Repository[S, E] {
	switch {
	case typ == nil:
		panic("aggregate: new repository: typ is nil: pass the value that aggregate.Define returned")
	case store == nil:
		panic(fmt.Sprintf("aggregate: new repository %q: store is nil: pass an event store", typ.category))
	case !reflect.TypeOf(store).Comparable(): // Repository.In compares it with the store of the Work
		panic(fmt.Sprintf("aggregate: new repository %q: a store of type %T cannot be compared: pass a pointer to it", typ.category, store))
	}
	var config repositoryConfig
	for _, opt := range opts {
		opt.applyRepository(&config)
	}
	if _, bound := store.(transactionBound); bound && config.snapshotStore != nil {
		// The background goroutine would use the transaction concurrently with its owner.
		panic(fmt.Sprintf("aggregate: new repository %q: snapshots on a store that is bound to a transaction: leave WithSnapshots out", typ.category))
	}
	r := &Repository[S, E]{store: store, typ: typ, retry: config.retry, observer: instrument.Of(store).Beside(config.observer)}
	if r.observer == nil {
		r.observer = eventstore.NopObserver{}
	}
	r.useQueues, r.erasures = !config.noQueues, newErasureTracker(store, typ.catalog)
	if r.erasures.personal && r.erasures.counter == nil && (config.cacheBytes != nil && *config.cacheBytes > 0 || config.snapshotStore != nil) {
		panic(fmt.Sprintf("aggregate: new repository %q: a cache or snapshots would keep forgotten personal fields, because %T has no method Erasures: "+
			"forward it to the wrapped store, or leave WithCache and WithSnapshots out", typ.category, store))
	}
	r.periods = newPeriods(store, typ, config.policy)
	var err error
	r.copier, err = newStateCopier[S]() // only a cache requires a copier
	if err := r.setUpCache(config.cacheBytes, err); err != nil {
		panic(fmt.Sprintf("aggregate: new repository %q: cache: %v", typ.category, err))
	}
	if config.snapshotStore != nil {
		if r.snapshots, err = newSnapshots[S](config.snapshotStore, config.policy, typ.catalog, typ.evolve, r.storeSnapshot); err != nil {
			panic(fmt.Sprintf("aggregate: new repository %q: snapshots: %v", typ.category, err))
		}
		r.copier = cmp.Or(r.copier, r.snapshots.copier) // a snapshot is taken from a copy that no decision has modified
	}
	return r
}

// transactionBound is implemented by stores that run inside a caller's transaction.
type transactionBound interface{ BoundToTransaction() }

// Type returns the type of the repository's aggregates.
func (r *Repository[S, E]) Type() *Type[S, E] { return r.typ }

// stream returns the stored ID of an aggregate of the tenant of ctx.
func (r *Repository[S, E]) stream(ctx context.Context, id string) (eventstore.StreamID, error) {
	tenant, err := tenancy.Check(ctx, r.store)
	return r.typ.Stream(id).InTenant(tenant), err
}

// Result describes the outcome of [Repository.Handle].
type Result[S any] struct {
	// State is the state after the command, as a load at Version would return it. The caller owns it. For a duplicate
	// it is the state after the original call; see StateErr. It is zero for a duplicate of a refused command.
	State S
	// Version is the aggregate's version after the command, or the loaded version if nothing was written.
	Version eventstore.Version
	// Written is the number of events that the command wrote when it was first executed.
	Written int
	// Token lets a reader wait until it sees the events; see [eventstore.Token]. It is zero if nothing was written.
	Token eventstore.Token
	// Repeated reports that the command was a duplicate, and that this is the result of the original call.
	Repeated bool
	// Attempts is the number of times that the decision ran. It is 0 if a duplicate was detected first.
	Attempts int
	// Merged counts the conflicts that were resolved without deciding again; see [Unaffected].
	Merged int
	// StateErr is set if the State of a duplicate could not be loaded. The command has still taken effect.
	StateErr error
}

type versionOption struct{ want eventstore.ExpectedVersion }

func (o versionOption) applyHandle(c *handleConfig) { c.expectedVersion = &o.want }

// IfVersion makes Handle return a [*VersionError] unless the aggregate is at the expected version, both when it is
// loaded and when its events are stored. Use it when the caller acts on a version that it has seen, as with the
// If-Match header. A duplicate is not checked, because the original call was.
//
// [Transact] rejects this option with [ErrMisuse]. Compare [Member.Version] instead.
func IfVersion(v eventstore.ExpectedVersion) HandleOption { return versionOption{v} }

// Handle executes a command on one aggregate. It loads the aggregate, calls decide with its state, and appends the
// returned events, provided that the aggregate is still at the loaded version.
//
//	result, err := accounts.Handle(ctx, "42", account.Withdraw{Cents: 40}.Decide)
//
// After a conflict or a busy database, Handle loads the new events and decides again; see [Retry] and [Unaffected].
// decide may therefore run more than once. It must have no side effects, and must not modify maps or slices of the
// state. Pass the time, the actor and random values as fields of the command; a bus can set them, see bus.TypeOf.
//
// If decide returns no events, Handle succeeds without writing or checking the version. If decide returns an error,
// Handle returns that error unchanged, together with the loaded state. If decide panics, the panic propagates. Nothing
// is written in either case. For other errors, see [Transact].
//
// Within a process, commands on one aggregate are decided in arrival order, and those that wait share a transaction; see
// [Transact]. Event metadata comes from ctx; see [eventstore.WithMetadata].
func (r *Repository[S, E]) Handle(ctx context.Context, id string, decide func(S) ([]E, error), opts ...HandleOption) (Result[S], error) {
	tenant, err := tenancy.Check(ctx, r.store)
	if err != nil {
		return Result[S]{}, wrapStoreError("handle "+r.typ.Stream(id).String(), err)
	}
	short := r.typ.Stream(id)
	stream := short.InTenant(tenant)
	c := command{
		store: r.store, tenant: tenant, operation: "handle " + short.String(), name: "handle " + r.typ.category,
		config:  handleConfig{retry: r.retry, observer: r.observer, expectedVersion: versionFromContext(ctx)},
		streams: []eventstore.StreamID{stream},
	}
	for _, opt := range opts {
		opt.applyHandle(&c.config)
	}
	c.config.refusals = append(c.config.refusals, r.typ.refusals...)
	if r.useQueues {
		c.queues = []queueKey{{r.store, stream}}
	}
	var m *typedMember[S, E]
	c.run = func(w *Work) error {
		member := r.In(w, id)
		m = member.m
		if want := c.config.expectedVersion; want != nil {
			have, err := member.Version()
			if err != nil {
				return err
			}
			if !want.Holds(have) {
				return &VersionError{Stream: short, Want: *want, Have: have}
			}
		}
		return member.Decide(decide)
	}
	receipt, err := c.execute(ctx)
	c.observe(receipt, err)
	result := Result[S]{Attempts: receipt.Attempts, Merged: receipt.Merged, Repeated: receipt.Repeated, Token: receipt.Token}
	switch {
	case receipt.Repeated && err == nil:
		result.Written = receipt.events[stream]
		result.Version = receipt.Versions[short]
		r.loadOriginalState(ctx, stream, &result, receipt)
	case receipt.Repeated:
	case err == nil:
		result.State, result.Version, result.Written = m.state, m.version(), len(m.pending)
	case m != nil && m.work.failed == nil && len(m.pending) == 0 && !m.base.recalled:
		// The command failed after loading, so report the state that it saw.
		result.State, result.Version = m.state, m.base.version
	}
	return result, err
}

// loadOriginalState fills in the result of a duplicate with the state after the original call.
func (r *Repository[S, E]) loadOriginalState(ctx context.Context, stream eventstore.StreamID, result *Result[S], receipt Receipt) {
	_, known := receipt.events[stream]
	version := result.Version
	current, err := r.load(ctx, stream) // usually the stream has not changed since, and this load can use the cache
	if err == nil && known && current.version != version {
		current, err = r.loadAt(ctx, stream, version)
	}
	if err != nil {
		result.StateErr = fmt.Errorf("aggregate: load %s: %w", stream, err)
		return
	}
	result.State, result.Version = current.state, current.version
}
