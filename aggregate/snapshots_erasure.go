package aggregate

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/internal/command/ability"
)

// The functions in this file keep a snapshot from outliving an erasure or a deletion.

var errForgotten = errors.New("a data subject was forgotten after the state was loaded")

// listSnapshotStore lets the store's App apply erasures to snapshots outside the database. That includes those of an
// undeclared wrapper, which may keep copies.
func (r *repository) listSnapshotStore(store *ability.Set) {
	if r.snapshots == nil || store.Keeps(r.snapshots.abilities) {
		return
	}
	if store.SnapshotType != nil {
		r.snapshots.outsideOf.Store(store)
	}
	if !store.SnapshotStores.Add(ability.SnapshotStore{Category: r.typ.category, Store: r.snapshots.store, Personal: r.erasures.applies}) {
		r.logger().Warn("aggregate: erasures will miss a snapshot store, because the category has too many",
			"category", r.typ.category, "remedy", "create the repository once, or pass the same pointer to WithSnapshots")
	}
}

// markUncleaned makes erasures name a snapshot store that no App cleans. Call it before a Save.
func (r *repository) markUncleaned(ctx context.Context) error {
	store := r.snapshots.outsideOf.Load()
	if store == nil || store.SnapshotStores != nil {
		return nil
	}
	personal := r.erasures.applies()
	if marked := r.snapshots.markedPersonal.Load(); marked != nil && *marked == personal {
		return nil
	}
	if err := store.MarkSnapshots(ctx, r.typ.category, personal); err != nil {
		return err
	}
	r.snapshots.markedPersonal.Store(&personal)
	return nil
}

func (r *repository) checkNotForgotten(ctx context.Context, job snapshotJob) error {
	if erasures, err := r.countErasures(ctx, job.stream); err != nil || erasures != job.erasures {
		return cmp.Or(err, errForgotten)
	}
	return nil
}

// withdrawIfErased deletes the stream's snapshots after a Save, unless their data is known to be still there. An erasure
// may have cleaned the snapshot store while the Save was on its way. One that begins after this check finds the snapshot.
func (r *repository) withdrawIfErased(ctx context.Context, job snapshotJob) error {
	ctx = context.WithoutCancel(ctx) // the Save may have used up its time
	doubt := r.checkNotErased(ctx, job)
	if doubt == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, ability.SaveTimeout)
	defer cancel()
	if err := r.snapshots.store.Delete(ctx, job.stream); err != nil {
		return fmt.Errorf("%w; the snapshot may hold erased data, so remove it with Snapshots().Drop: %w", doubt, err)
	}
	return doubt
}

func (r *repository) checkNotErased(ctx context.Context, job snapshotJob) error {
	ctx, cancel := context.WithTimeout(ctx, ability.SaveTimeout)
	defer cancel()
	if r.snapshots.outsideOf.Load() != nil { // the database itself refuses the snapshot of a deleted stream
		if _, err := r.readLastEvent(ctx, job); err != nil {
			return err
		}
	}
	return r.checkNotForgotten(ctx, job)
}
