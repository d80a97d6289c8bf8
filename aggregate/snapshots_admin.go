package aggregate

import (
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/copies"
	"github.com/daybook-go/daybook/internal/base/inner"
)

var errNoSnapshots = errors.New("the repository has no snapshots: create it with aggregate.WithSnapshots")

// SnapshotKeeper rebuilds, drops and audits the snapshots of a repository. Get one from [Repository.Snapshots]. It is
// safe for concurrent use. Commands that run meanwhile stay correct and are not blocked.
type SnapshotKeeper struct {
	//lint:ignore U1000 inner.Of reads it.
	foldPart
	r *repository
}

// Snapshots returns the repository's [SnapshotKeeper]. Without [WithSnapshots], Drain and Audit do nothing, and the
// other methods return an error.
func (r *Repository[S, E]) Snapshots() *SnapshotKeeper {
	// daybook.Aggregate returns nil for a nil type. A panic here would keep the App from reporting that mistake.
	if r == nil {
		return new(SnapshotKeeper)
	}
	k := &SnapshotKeeper{r: &r.core}
	*inner.Of(k) = r.core.describeFold
	return k
}

// Rebuild replaces the snapshots of an aggregate with a new one, folded from all its events. Use it after fixing a bug
// in Evolve. It also discards the aggregate's cached state and queued snapshots in this repository. An aggregate
// without events is left without a snapshot.
//
// Deploy the fix to all processes first. A command that is already running in another process may still store a
// snapshot of its own.
//
// Rebuild also removes the snapshots of releases whose state type has a different shape. Those releases take new ones.
func (k *SnapshotKeeper) Rebuild(ctx context.Context, id string) error {
	ctx = copies.Without(ctx)
	stream, err := k.r.stream(ctx, id)
	if err != nil {
		return fmt.Errorf("aggregate: snapshots of %s: %w", k.r.typ.stream(id), err)
	}
	return k.r.withSnapshotsSuspended(ctx, &stream, "rebuild snapshot of "+stream.String(), func() error {
		if err := k.r.snapshots.store.Delete(ctx, stream); err != nil {
			return err
		}
		erasures, err := k.r.countErasures(ctx, stream)
		if err != nil {
			return err
		}
		state, err := k.r.replay(ctx, stream, eventstore.Range{})
		if err != nil || state.version == 0 {
			return k.r.explainUnknownType(ctx, stream, err)
		}
		job := snapshotJob{stream: stream, version: state.version, lastID: state.lastID, erasures: erasures, takenAt: k.r.snapshots.policy.Clock()}
		if job.data, err = k.r.snapshots.encode(state.state); err != nil {
			return err
		}
		return k.r.saveSnapshot(ctx, job)
	})
}

// Drop removes all snapshots of an aggregate, including those of other releases. The next load reads its events, and
// commands take new snapshots as they become due.
func (k *SnapshotKeeper) Drop(ctx context.Context, id string) error {
	stream, err := k.r.stream(ctx, id)
	if err != nil {
		return fmt.Errorf("aggregate: snapshots of %s: %w", k.r.typ.stream(id), err)
	}
	return k.r.withSnapshotsSuspended(ctx, &stream, "drop snapshots of "+stream.String(), func() error {
		return k.r.snapshots.store.Delete(ctx, stream)
	})
}

// DropAll is like Drop for all aggregates of the repository's type. It deletes in small batches, so some snapshots may
// remain after an error.
func (k *SnapshotKeeper) DropAll(ctx context.Context) error {
	return k.r.withSnapshotsSuspended(ctx, nil, fmt.Sprintf("drop all snapshots of %q", k.r.typ.category), func() error {
		_, err := k.r.snapshots.store.DeleteCategory(ctx, k.r.typ.category)
		return err
	})
}

// Drain waits until every queued snapshot has been stored or has failed. It returns the context's error if ctx ends
// first. Call it before closing the store. Skipping it is safe, because a lost snapshot becomes due again.
func (k *SnapshotKeeper) Drain(ctx context.Context) error {
	if k.r.snapshots == nil {
		return nil
	}
	if err := k.r.snapshots.queue.drain(ctx); err != nil {
		return fmt.Errorf("aggregate: drain snapshots of %q: %w", k.r.typ.category, err)
	}
	return nil
}

// withSnapshotsSuspended calls do while loads of the stream bypass the cache and snapshots. A nil stream means all
// streams. It first discards cached states and queued snapshots, and waits for a snapshot that is being stored.
func (r *repository) withSnapshotsSuspended(ctx context.Context, stream *eventstore.StreamID, operation string, do func() error) error {
	fail := func(err error) error { return fmt.Errorf("aggregate: %s: %w", operation, err) }
	if r.snapshots == nil {
		return fail(errNoSnapshots)
	}
	if stream != nil {
		if err := stream.Validate(); err != nil {
			return fail(err)
		}
	}
	end := r.generations.suspend(stream)
	defer end()
	if r.cache != nil && stream != nil {
		r.cache.remove(*stream)
	} else if r.cache != nil {
		r.cache.clear()
	}
	if err := r.snapshots.queue.drop(ctx, stream); err != nil {
		return fail(err)
	}
	if err := do(); err != nil {
		return fail(err)
	}
	return nil
}
