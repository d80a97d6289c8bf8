package memory

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/snapshot"
)

var _ snapshot.Store = (*Snapshots)(nil)

// Snapshots is the in-memory snapshot store of a [Store]. It is safe for concurrent use.
type Snapshots struct{ store *Store }

type snapshotKey struct {
	stream      eventstore.StreamID
	fingerprint string
}

// Snapshots returns the snapshot store for the streams of s. The results of all calls share their data.
func (s *Store) Snapshots() *Snapshots { return &Snapshots{store: s} }

// Load returns a snapshot and the events from its version onward; see [snapshot.Store].
func (s *Snapshots) Load(
	ctx context.Context, stream eventstore.StreamID, fingerprint string, before eventstore.Version,
) (snapshot.Snapshot, iter.Seq2[eventstore.RecordedEvent, error], error) {
	if err := stream.Validate(); err != nil {
		return snapshot.Snapshot{}, nil, err
	}
	if err := ctx.Err(); err != nil {
		return snapshot.Snapshot{}, nil, fmt.Errorf("memory: load snapshot: %w", err)
	}
	var found snapshot.Snapshot
	s.store.mu.Lock()
	for _, stored := range slices.Backward(s.store.snapshots[snapshotKey{stream, fingerprint}]) {
		if before == 0 || stored.Version < before {
			found = stored
			break
		}
	}
	s.store.mu.Unlock()
	if start := s.store.periodStart(ctx, s, stream); start > found.Version {
		return snapshot.Snapshot{}, s.store.ReadStream(ctx, stream, eventstore.Range{From: start}), nil
	}
	found.Data = bytes.Clone(found.Data)
	return found, s.store.ReadStream(ctx, stream, eventstore.Range{From: found.Version}), nil
}

// Save stores a snapshot if it is the newest, and retains the newest keep snapshots; see [snapshot.Store].
func (s *Snapshots) Save(ctx context.Context, snap snapshot.Snapshot, keep int) error {
	if err := snap.Stream.Validate(); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("memory: save snapshot: %w", err)
	}
	snap.Data = bytes.Clone(snap.Data)
	key := snapshotKey{snap.Stream, snap.Fingerprint}
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	all := s.store.snapshots[key]
	if n := len(all); n > 0 && snap.Version <= all[n-1].Version {
		return nil
	}
	all = append(all, snap)
	// Clone, so that the removed snapshots can be garbage collected.
	s.store.snapshots[key] = slices.Clone(all[max(0, len(all)-max(keep, 1)):])
	return nil
}

// Delete removes the snapshots of a stream; see [snapshot.Store].
func (s *Snapshots) Delete(ctx context.Context, stream eventstore.StreamID) error {
	_, err := s.remove(ctx, func(key snapshotKey) bool { return key.stream == stream })
	return err
}

// DeleteCategory removes the snapshots of all streams of a category; see [snapshot.Store].
func (s *Snapshots) DeleteCategory(ctx context.Context, category string) (int64, error) {
	if err := eventstore.NewStreamID(category, "id").Validate(); err != nil {
		return 0, err
	}
	return s.remove(ctx, func(key snapshotKey) bool { return key.stream.Category == category })
}

func (s *Snapshots) remove(ctx context.Context, match func(snapshotKey) bool) (removed int64, err error) {
	if err := ctx.Err(); err != nil {
		return 0, fmt.Errorf("memory: delete snapshots: %w", err)
	}
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	for key, all := range s.store.snapshots {
		if match(key) {
			removed += int64(len(all))
			delete(s.store.snapshots, key)
		}
	}
	return removed, nil
}
