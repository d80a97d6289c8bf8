package preflight

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/pg/development"
)

// auditShapes reports the stored events that this release cannot read in full. The start-up check tolerates them after
// a rollback.
func auditShapes(ctx context.Context, in input) (found []Finding, _ error) {
	scopes, err := in.Shapes().Scopes()
	if err != nil {
		return nil, err
	}
	safeHead := sync.OnceValues(func() (int64, error) {
		head, err := in.Store.SafeHead(ctx)
		return head.Ordinal(), err
	})
	problems, err := in.Shapes().checker(in.Pool, safeHead).Audit(ctx, scopes...)
	remedy := "deploy a release that reads them, then rebuild the projections that have processed them"
	if len(problems) > 0 {
		if marked, _ := development.IsMarked(ctx, in.Pool); marked { // after an error, the other remedy holds too
			remedy = "another branch has written them: switch back to it, or start afresh with `daybook reset`"
		}
	}
	for _, p := range problems {
		if !slices.ContainsFunc(found, func(f Finding) bool { return f.Subject == p.Name }) {
			cause, _ := p.Explain() // ignore its remedy, which would discard a later release's data
			found = append(found, Finding{
				Code: "unreadable-events", Subject: p.Name, Cause: cause, AfterRollback: true,
				Remedy: remedy,
			})
		}
	}
	return found, err
}

func shapeFindings(_ context.Context, in input) ([]Finding, error) {
	return in.Shapes().tagFindings(), nil
}

func (s Shapes) tagFindings() []Finding { return append(s.jsonTagFindings(), s.stateTagFindings()...) }

// stateTagFindings reports saga states with an embedded, unexported struct that is tagged "-" and so is not stored.
// Package saga rejects all other fields with that tag.
func (s Shapes) stateTagFindings() (found []Finding) {
	for _, d := range s.Sagas {
		//lint:ignore SA1019 Parts is deprecated only for applications.
		parts, err := d.Parts()
		if err != nil || parts.State == nil {
			continue
		}
		if lost := roundtrip.Excluded(parts.State.GoType(), "msgpack", roundtrip.WriteMsgpack); len(lost) > 0 {
			found = append(found, Finding{
				Code: "saga-state-excluded-field", Subject: d.Name(),
				Cause:  fmt.Sprintf(`saga %q loses the fields of %s after each step, because it is tagged msgpack:"-"`, d.Name(), lost[0].Path),
				Remedy: "remove the tag, or take the struct out of the state",
			})
		}
	}
	return found
}

// jsonTagFindings reports the event fields that are stored although they are tagged json:"-". It also logs the events
// whose json field names the codec ignores.
func (s Shapes) jsonTagFindings() (found []Finding) {
	type detector interface {
		IgnoredJSONTags(reflect.Type) (hidden, renamed []string)
	}
	var ignoringNames []string
	for _, category := range slices.Sorted(maps.Keys(s.Aggregates)) {
		for _, name := range s.Aggregates[category].Types() {
			chain := upcast.Of(s.Aggregates[category])[name].Chain
			codec, ok := chain.Codec().(detector)
			if !ok {
				continue
			}
			hidden, renamed := codec.IgnoredJSONTags(chain.GoType())
			if len(hidden) > 0 {
				found = append(found, Finding{
					Code: "json-hidden-field", Subject: name,
					Cause:  fmt.Sprintf(`the fields %v of event %q are tagged json:"-", but are written to the log`, hidden, name),
					Remedy: "add eventstore.EncodedAs(eventstore.MsgpackJSONTags) to the TypeOf, or name them in a msgpack tag to keep storing them",
				})
			}
			if len(renamed) > 0 {
				ignoringNames = append(ignoringNames, name)
			}
		}
	}
	if len(ignoringNames) > 0 {
		s.Logger.Info("daybook: these events are stored under their Go field names: to use their json tags, "+
			"add eventstore.EncodedAs(eventstore.MsgpackJSONTags) to the TypeOf", "events", ignoringNames)
	}
	return found
}
