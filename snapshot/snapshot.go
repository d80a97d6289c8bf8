package snapshot

import (
	"context"
	"iter"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// Snapshot is the encoded state of one stream at one version.
type Snapshot struct {
	Stream eventstore.StreamID
	// Fingerprint identifies the state type, codec and revision that produced Data.
	Fingerprint string
	// Version is the version of the last event that was applied to the state.
	Version eventstore.Version
	// Position is the position of that event. Positions are never reused, so Version and Position together prove that
	// the stream still contains the events from which the state was built.
	Position eventstore.Position
	// ContentType is the media type of Data.
	ContentType string
	// Data is the encoded state. It is opaque to the store.
	Data []byte
	// TakenAt is the time of the snapshot, by the clock of the program that took it. It does not affect the snapshot's
	// validity.
	TakenAt time.Time
}

// Store holds the newest few snapshots of each stream and fingerprint. The PostgreSQL and memory stores each provide
// one, and repositories accept no other. A Store is safe for concurrent use. If a method fails, the repository logs the
// error and falls back to the events.
//
// Snapshots with an outdated fingerprint remain until they are deleted, because an older release may still be running.
type Store interface {
	// Load returns the newest snapshot of stream that has the given fingerprint. If before is not 0, it considers only
	// snapshots of lower versions.
	//
	// In the same round trip, Load starts reading the stream at the snapshot's version. The first event is therefore
	// the snapshot's last one, which lets the caller verify that the snapshot belongs to the stream. If there are no
	// events, the snapshot is ahead of the stream. If there is no snapshot, Load returns the zero Snapshot and the
	// whole stream. An empty stream is not an error.
	//
	// Like the iterator of [eventstore.StreamReader], the returned iterator fetches further pages as needed and ends
	// after yielding an error. It holds no resources, so the caller may leave it unread.
	Load(ctx context.Context, stream eventstore.StreamID, fingerprint string, before eventstore.Version) (Snapshot, iter.Seq2[eventstore.RecordedEvent, error], error)
	// Save stores s and retains only the newest keep snapshots of its stream and fingerprint, but at least one. If one
	// of them already has the same or a later version, Save does nothing and returns nil.
	Save(ctx context.Context, s Snapshot, keep int) error
	// Delete removes all snapshots of a stream, regardless of fingerprint. It returns nil if there are none.
	Delete(ctx context.Context, stream eventstore.StreamID) error
	// DeleteCategory removes all snapshots of a category's streams, regardless of fingerprint, and returns their
	// number. It deletes in batches. After an error, the count includes the batches that succeeded.
	DeleteCategory(ctx context.Context, category string) (int64, error)
}
