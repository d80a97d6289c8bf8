package daybook

import (
	"context"
	"iter"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/chain"
	"github.com/daybook-go/daybook/internal/ctxvalue/prefetch"
	"github.com/daybook-go/daybook/internal/ctxvalue/readtoken"
	"github.com/daybook-go/daybook/internal/instrument"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/refusals"
	"github.com/daybook-go/daybook/internal/tagging"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/snapshot"
)

// Store is the event and snapshot store of an App; see [App.Store].
type Store interface {
	eventstore.Store
	eventstore.OnceAppender
	eventstore.StreamLocker
	snapshot.Store
}

// lazyStore forwards to the App's store and opens it on first use. Repositories are created during registration, but
// the store can open only afterwards: it needs all routes and inline views, and a migrated schema.
type lazyStore struct{ app *App }

type eventSeq = iter.Seq2[eventstore.RecordedEvent, error]

func failedRead(err error) eventSeq {
	return func(yield func(eventstore.RecordedEvent, error) bool) { yield(eventstore.RecordedEvent{}, err) }
}

func (l lazyStore) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	s, err := l.app.Open(ctx)
	if err != nil {
		return eventstore.AppendResult{}, err
	}
	return s.Append(ctx, writes...)
}

func (l lazyStore) ReadStream(ctx context.Context, stream eventstore.StreamID, r eventstore.Range) eventSeq {
	s, err := l.app.Open(ctx)
	if err != nil {
		return failedRead(err)
	}
	readtoken.NoteCurrent(ctx)
	return s.ReadStream(prefetch.Forward(ctx, l, s), stream, r)
}

func (l lazyStore) ReadAll(ctx context.Context, after eventstore.Position, f eventstore.Filter) eventSeq {
	s, err := l.app.Open(ctx)
	if err != nil {
		return failedRead(err)
	}
	return s.ReadAll(ctx, after, f)
}

func (l lazyStore) ReadTagged(ctx context.Context, q tagging.Query, each func(eventstore.RecordedEvent) error) error {
	s, err := l.app.Open(ctx)
	if err != nil {
		return err
	}
	return s.ReadTagged(ctx, q, each)
}

func (l lazyStore) KeyHolders(ctx context.Context, key tagging.Key) ([]string, error) {
	s, err := l.app.Open(ctx)
	if err != nil {
		return nil, err
	}
	return s.KeyHolders(ctx, key)
}

func (l lazyStore) AppendOnce(ctx context.Context, claim eventstore.Claim, outcome eventstore.Outcome, writes ...eventstore.Write) (eventstore.Outcome, error) {
	s, err := l.app.Open(ctx)
	if err != nil {
		return eventstore.Outcome{}, err
	}
	return s.AppendOnce(ctx, claim, outcome, writes...)
}

func (l lazyStore) FirstOutcome(ctx context.Context, claim eventstore.Claim) (eventstore.Outcome, bool, error) {
	s, err := l.app.Open(ctx)
	if err != nil {
		return eventstore.Outcome{}, false, err
	}
	return s.FirstOutcome(ctx, claim)
}

func (l lazyStore) HoldKey(ctx context.Context, claim eventstore.Claim) (func(), error) {
	s, err := l.app.Open(ctx)
	if err != nil {
		return nil, err
	}
	return s.HoldKey(ctx, claim)
}

func (l lazyStore) WithStreamsLocked(ctx context.Context, claim *eventstore.Claim, streams []eventstore.StreamID,
	f func(context.Context, eventstore.LockedStreams) error) error {
	s, err := l.app.Open(ctx)
	if err != nil {
		return err
	}
	return s.WithStreamsLocked(ctx, claim, streams, f)
}

func (l lazyStore) Load(ctx context.Context, stream eventstore.StreamID, fingerprint string, before eventstore.Version) (snapshot.Snapshot, eventSeq, error) {
	s, err := l.app.Open(ctx)
	if err != nil {
		return snapshot.Snapshot{}, nil, err
	}
	snapshots := s.Snapshots()
	return snapshots.Load(prefetch.Forward(ctx, l, snapshots), stream, fingerprint, before)
}

func (l lazyStore) Save(ctx context.Context, snap snapshot.Snapshot, keep int) error {
	s, err := l.app.Open(ctx)
	if err != nil {
		return err
	}
	return s.Snapshots().Save(ctx, snap, keep)
}

func (l lazyStore) Delete(ctx context.Context, stream eventstore.StreamID) error {
	s, err := l.app.Open(ctx)
	if err != nil {
		return err
	}
	return s.Snapshots().Delete(ctx, stream)
}

func (l lazyStore) DeleteCategory(ctx context.Context, category string) (int64, error) {
	s, err := l.app.Open(ctx)
	if err != nil {
		return 0, err
	}
	return s.Snapshots().DeleteCategory(ctx, category)
}

// OpenedStore returns the store that l forwards to, or nil before the App is open. Sagas use it to recognize the
// repositories whose events they can append themselves.
func (l lazyStore) OpenedStore() *postgres.Store {
	if r := l.app.opened.Load(); r != nil {
		return r.store
	}
	return nil
}

// Chains lets commands on one stream share a transaction; see [postgres.Store.Chains].
func (l lazyStore) Chains(store any) *chain.Table {
	s := l.OpenedStore()
	if s == nil || store != any(l) {
		return nil
	}
	return s.Chains(s)
}

var _ refusals.Keeper = lazyStore{}

// Refusals lets a duplicate find the error of its stored code, without running its unit of work.
func (l lazyStore) Refusals() *refusals.Set { return l.app.bus.Refusals() }

// CachesByDefault is a marker method. It gives repositories a cache unless they have [aggregate.WithCache].
func (lazyStore) CachesByDefault() {}

// KeyedByEventShapes is a marker method. It makes repositories add their event types to the snapshot fingerprint.
// Otherwise a release would trust the snapshots of an older release, which ignored a newly added event field.
func (lazyStore) KeyedByEventShapes() {}

func (l lazyStore) Erasures(ctx context.Context) (uint64, error) {
	s, err := l.app.Open(ctx)
	if err != nil {
		return 0, err
	}
	return s.Erasures(ctx)
}

func (l lazyStore) ErasuresByTenant(ctx context.Context) (personal.Erasures, error) {
	s, err := l.app.Open(ctx)
	if err != nil {
		return personal.Erasures{}, err
	}
	return s.ErasuresByTenant(ctx)
}

func (l lazyStore) TaggedHead(ctx context.Context, tag string) (tagging.Head, error) {
	s, err := l.app.Open(ctx)
	if err != nil {
		return tagging.Head{}, err
	}
	return s.TaggedHead(ctx, tag)
}

// TelemetryHooks returns the hooks that instrument every repository on the App's store, regardless of its observer.
func (l lazyStore) TelemetryHooks() *instrument.Hooks { return l.app.hooks }

// Tenant returns the tenant of ctx if the App serves it, or "" without [Config.Tenants].
func (l lazyStore) Tenant(ctx context.Context) (string, error) {
	if !l.app.cfg.Tenants {
		return "", nil
	}
	s, err := l.app.Open(ctx)
	if err != nil {
		return "", err
	}
	return s.Tenant(ctx)
}

// Build returns the program's build ID. Repositories store it with each snapshot, and verify the snapshots of other
// builds against a replay.
func (lazyStore) Build() string { return report.BuildID() }
