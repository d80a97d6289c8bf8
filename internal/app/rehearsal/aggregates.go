package rehearsal

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/streamfold"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/snapshot"
)

// maxCategories limits the stored categories that are searched for those without an aggregate.
const maxCategories = 1000

func (r *run) aggregates(ctx context.Context) (parts []Part, _ error) {
	for _, a := range r.Aggregates {
		found, err := r.aggregate(ctx, a)
		if err != nil {
			return parts, wrap("aggregate", a.Category, err)
		}
		parts = append(parts, found...)
	}
	stored, err := eventlog.Reader{DB: pgsql.Maintenance(r.Pool), Schema: r.Schema}.Categories(ctx, maxCategories)
	for _, category := range stored {
		if !slices.ContainsFunc(r.Aggregates, func(a streamfold.Aggregate) bool { return a.Category == category }) {
			parts = append(parts, Part{Kind: "aggregate", Name: category, NotCompared: "its streams, because it is not registered"})
		}
	}
	return parts, err
}

// aggregate reads a category in the order of its streams, so that memory holds one state.
func (r *run) aggregate(ctx context.Context, a streamfold.Aggregate) ([]Part, error) {
	first, end := a.Category+"-", a.Category+"." // "." follows "-"
	if r.Tenant != "" {
		from, to := tenancy.Range(r.Tenant)
		end = first + to
		first += from
	}
	f := &folder{
		state:     a.NewState(),
		personal:  a.Personal,
		stored:    &snapshotCursor{db: pgsql.Maintenance(r.Pool), schema: r.Schema, fingerprint: a.Fingerprint, after: first, end: end},
		sealed:    map[string][]byte{},
		streams:   Part{Kind: "aggregate", Name: a.Category},
		snapshots: Part{Kind: "snapshots", Name: a.Category},
	}
	err := eventlog.ScanByStream(ctx, r.Pool, r.Schema, first, end, func(events []eventstore.RecordedEvent) error {
		before := f.streams.Checked
		for i := range events {
			if err := f.fold(ctx, &events[i]); err != nil {
				return err
			}
		}
		r.events.Add(int64(len(events)))
		r.streams.Add(f.streams.Checked - before)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return f.parts(r.Accept), nil
}

// folder folds the streams of one category in turn.
type folder struct {
	state    streamfold.State
	personal bool
	stored   *snapshotCursor

	// These describe the current stream.
	id       string
	failed   bool
	snapshot snapshot.Snapshot // zero if there is none to compare
	sealed   map[string][]byte // one payload for each data subject, until the snapshot is compared

	streams, snapshots Part
	firstFailure       string
	withSnapshot       int64 // streams that have a snapshot of any format
}

func (f *folder) fold(ctx context.Context, e *eventstore.RecordedEvent) error {
	if e.Stream.ID != f.id {
		if err := f.begin(ctx, e.Stream); err != nil {
			return err
		}
	}
	if f.failed {
		return nil
	}
	if personal.IsEnvelope(e.Data) {
		f.noteSealed(e)
	}
	if err := f.state.Fold(e); viewcheck.IsMissingKey(err) {
		return err
	} else if err != nil {
		f.fail(e, err)
		return nil
	}
	if e.Version == f.snapshot.Version && e.Position == f.snapshot.Position {
		return f.compare()
	}
	return nil
}

func (f *folder) begin(ctx context.Context, stream eventstore.StreamID) error {
	f.id = stream.ID
	f.failed = false
	f.state.Reset()
	clear(f.sealed)
	f.streams.Checked++
	stored, exists, err := f.stored.find(ctx, stream)
	f.snapshot = stored
	if exists {
		f.withSnapshot++
	}
	return err
}

func (f *folder) noteSealed(e *eventstore.RecordedEvent) {
	f.personal = true
	if e.Version <= f.snapshot.Version {
		for _, subject := range personal.Subjects(e.Data) {
			f.sealed[subject] = e.Data
		}
	}
}

func (f *folder) fail(e *eventstore.RecordedEvent, err error) {
	f.failed = true
	f.streams.affect(f.id)
	if f.firstFailure != "" {
		return
	}
	unknown := errors.Is(err, eventstore.ErrUnknownType) || errors.Is(err, eventstore.ErrNewerVersion) // these quote no value
	f.firstFailure = fmt.Sprintf("the first fails at version %d, %q: %s", e.Version, e.Type, causeOf(err, f.personal && !unknown))
}

// compare compares the snapshot with the state, which has reached its version.
func (f *folder) compare() error {
	field, usable := f.state.Compare(f.snapshot)
	if !usable {
		return nil
	}
	if field != "" {
		for _, data := range f.sealed {
			// The snapshot may precede an erasure, and then no load uses it.
			if _, forgotten, err := personal.Reveal(data); err != nil || len(forgotten) > 0 {
				return err
			}
		}
		f.snapshots.affect(f.id)
		if !slices.Contains(f.snapshots.Fields, field) {
			f.snapshots.Fields = append(f.snapshots.Fields, field)
		}
	}
	f.snapshots.Checked++
	return nil
}

func (f *folder) parts(accept []string) []Part {
	streams, snapshots := &f.streams, &f.snapshots
	streams.Summary = fmt.Sprintf("%d streams load", streams.Checked)
	if streams.Checked == 1 {
		streams.Summary = "1 stream loads"
	}
	if streams.Affected > 0 {
		streams.Summary = fmt.Sprintf("%d of %d streams do not load%s; %s", streams.Affected, streams.Checked, streams.examples(), f.firstFailure)
		streams.flag(aggregateUnreadable, "correct Evolve, the catalog or the upcaster", accept)
	}
	if without := streams.Checked - f.withSnapshot; without > 0 {
		streams.omit("the state of %s without a snapshot", count(without, "stream"))
	}
	if f.withSnapshot == 0 {
		return []Part{*streams}
	}
	slices.Sort(snapshots.Fields)
	snapshots.Summary = fmt.Sprintf("%d of %d snapshots differ%s", snapshots.Affected, snapshots.Checked, snapshots.examples())
	if snapshots.Affected > 0 {
		snapshots.flag(aggregateChanges, "raise Policy.Revision if the change is intended", accept)
	}
	if unused := f.withSnapshot - snapshots.Checked; unused > 0 {
		snapshots.omit("%s of another revision, state type or upcaster, or unusable, or newer than the replay", count(unused, "snapshot"))
	}
	return []Part{*streams, *snapshots}
}
