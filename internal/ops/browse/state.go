package browse

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/daybook-go/daybook/internal/appview"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/safetext"
)

// State is an aggregate after one of its events.
type State struct {
	JSON json.RawMessage
	// Changes are the values that the event changed.
	Changes []Change
	// Redacted means that events were folded without their personal values. Values derived from those are not real.
	Redacted bool
	// Partial means that the state was too large to show and compare in full.
	Partial bool
	// Failure says why the application's code could not compute the state.
	Failure string
}

// Change is one changed value. Before and After are JSON, or empty where the path does not exist.
type Change struct{ Path, Before, After string }

// State replays a stream up to version, page by page, until ctx ends. It uses no snapshots and no keys, so personal
// values cannot reach the state, whichever fields the aggregate copies them to.
func (r Reader) State(ctx context.Context, typ appview.Aggregate, stream string, version int64) (s State, err error) {
	var at int64
	defer func() {
		if p := recover(); p != nil {
			s.Failure = fmt.Sprintf("the aggregate's code panicked at version %d (%s)", at, safetext.DescribePanic(p))
		}
	}()
	state, apply := typ.NewState()
	before := &stateWriter{}
	for at < version {
		page, err := r.readVersions(ctx, stream, at, min(at+pageEvents, version))
		if err != nil {
			return s, err
		}
		if len(page) == 0 || int64(page[len(page)-1].Version) != at+int64(len(page)) {
			s.Failure = fmt.Sprintf("events after version %d are missing: run `daybook check`", at)
			return s, nil
		}
		for _, e := range page {
			if err := ctx.Err(); err != nil {
				return s, err
			}
			if at++; at == version {
				before = writeState(state, s.Redacted) // now, because apply may change maps in place
			}
			s.Redacted, e.Data = s.Redacted || personal.IsEnvelope(e.Data), personal.Redacted(e.Data)
			parts, err := typ.Events.DecodeAll(e)
			if err != nil {
				s.Failure = err.Error()
				return s, nil
			}
			for _, part := range parts {
				apply(part.Payload)
			}
		}
	}
	after := writeState(state, s.Redacted)
	s.JSON, s.Changes, s.Partial = after.json, diff(before, after), before.partial || after.partial
	return s, nil
}

// diff skips paths that are absent from a partial state, because they may exist.
func diff(before, after *stateWriter) (changes []Change) {
	blank := func(value string) bool { return value == "" || value == "null" || value == "[]" || value == "{}" }
	add := func(path string) {
		old, had := before.values[path]
		now, has := after.values[path]
		if old != now && (had || !before.partial) && (has || !after.partial) && !(had && has && blank(old) && blank(now)) {
			changes = append(changes, Change{path, old, now})
		}
	}
	for _, path := range after.paths {
		add(path)
	}
	for _, path := range before.paths {
		if _, has := after.values[path]; !has {
			add(path)
		}
	}
	return changes
}
