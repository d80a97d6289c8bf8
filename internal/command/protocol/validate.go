package protocol

import (
	"cmp"
	"fmt"
	"strconv"

	"github.com/daybook-go/daybook/eventstore"
)

// ValidateOnce checks the arguments of [eventstore.OnceAppender].AppendOnce, and returns an [*eventstore.InvalidError] if they are invalid.
func ValidateOnce(claim eventstore.Claim, outcome eventstore.Outcome, writes []eventstore.Write) error {
	if err := cmp.Or(claim.Validate(), outcome.Validate()); err != nil {
		return err
	}
	for i, s := range outcome.Streams {
		if len(writes) > 0 {
			break // the store replaces outcome.Streams
		}
		if err := s.Stream.Validate(); err != nil {
			return err
		}
		if s.Version < 0 || s.Events != 0 {
			return &eventstore.InvalidError{
				Field: "Outcome.Streams[" + strconv.Itoa(i) + "]", Value: fmt.Sprintf("version %d, %d events", s.Version, s.Events),
				Reason: "is invalid for an outcome without writes", Remedy: "give the version that was read, and no events",
			}
		}
	}
	for i, w := range writes {
		field := "writes[" + strconv.Itoa(i) + "]"
		if _, exact := w.Expected.Exact(); !exact {
			return &eventstore.InvalidError{
				Field: field + ".Expected", Value: w.Expected.String(), Reason: "is not an exact version",
				Remedy: "expect the version that the decision was made on, or NoStream",
			}
		}
		if outcome.Kind != eventstore.OutcomeDone && len(w.Events) > 0 {
			return &eventstore.InvalidError{
				Field: field + ".Events", Value: strconv.Itoa(len(w.Events)), Reason: "must be empty for a refused or expired command",
				Remedy: "append no events with an outcome that is " + outcome.Kind.String(),
			}
		}
	}
	return nil
}

// ValidateRoutes returns an [*eventstore.InvalidError] for the first route that is invalid or repeats a topic. The messages of a
// topic are linked in one chain, which a second route would break.
func ValidateRoutes(routes []eventstore.Route) error {
	seen := make(map[string]bool, len(routes))
	for i, r := range routes {
		if err := r.Validate(); err != nil {
			return fmt.Errorf("%w (route %d)", err, i+1)
		}
		if seen[r.Topic] {
			return &eventstore.InvalidError{
				Field: "Route.Topic", Value: r.Topic, Reason: "is used by two routes", Remedy: "merge the routes, or give each its own topic",
			}
		}
		seen[r.Topic] = true
	}
	return nil
}
