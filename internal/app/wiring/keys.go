package wiring

import (
	"errors"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
)

// DeclaredSources maps each event type to the categories that declare it. It skips a catalog of several types that
// aggregates share, because that does not show which aggregate appends which type.
func (w *Program) DeclaredSources() viewcheck.Sources {
	sources := viewcheck.Sources{}
	for _, r := range w.Aggregates {
		types := r.Events.Types()
		shares := func(o Aggregate) bool {
			return o.Category != r.Category && slices.Equal(o.Events.Types(), types)
		}
		if len(types) > 1 && slices.ContainsFunc(w.Aggregates, shares) {
			continue
		}
		for _, t := range types {
			sources[t] = append(sources[t], r.Category)
		}
	}
	return sources
}

// CheckKeys refuses the projections and sagas that are keyed by stream ID but read several categories. The definitions must
// be valid.
func (w *Program) CheckKeys(sources viewcheck.Sources) error {
	var errs []error
	subjects, _ := InspectAll(w.Projections())
	for _, s := range subjects {
		if !s.SharedIDs {
			errs = append(errs, w.checkMerged("projection", s.Ref.Name, s.Keys.Merged(sources), viewcheck.MergeRemedy))
		}
	}
	for i, parts := range w.SagaParts() {
		if parts.Machine == nil {
			continue
		}
		keys := viewcheck.Keys{}
		for _, t := range parts.StartTypes {
			if viewcheck.ReturnsID(func(stream eventstore.StreamID) string {
				// Without a payload, only the default key succeeds.
				key, _, _ := parts.Machine.Starts(&eventstore.RecordedEvent{Stream: stream, EventData: eventstore.EventData{Type: t}}, nil)
				return key
			}) {
				keys.Add(viewcheck.StreamID, t)
			}
		}
		errs = append(errs, w.checkMerged("saga", w.Sagas[i].Name(), keys.Merged(sources),
			"give its start events a key function, which returns `e.Stream.String()` to keep them apart, or `e.Stream.ID` if the IDs are shared on purpose"))
	}
	return errors.Join(errs...)
}

// checkMerged returns the error for a consumer that merges categories, or nil if there are none.
func (w *Program) checkMerged(kind, name string, categories []string, remedy string) error {
	if len(categories) == 0 {
		return nil
	}
	cause := fmt.Sprintf("%s %q is keyed by stream ID and reads the categories %q, so aggregates with the same ID would be merged", kind, name, categories)
	unloaded := slices.DeleteFunc(slices.Clone(categories), func(category string) bool {
		return slices.ContainsFunc(w.Aggregates, func(a Aggregate) bool { return a.Category == category })
	})
	if len(unloaded) > 0 && len(unloaded) < len(categories) {
		cause += fmt.Sprintf(", and no aggregate of this program loads %q", unloaded)
		remedy = "if an import has misnamed those streams, remove them with `daybook stream delete` and import them under the aggregate's category; otherwise " + remedy
	}
	return errors.New(cause + ": " + remedy)
}
