package shapecheck

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// wholeLog is what the check of a consumer learns from all events of its types. Consumers with the same types share one.
type wholeLog struct {
	types     upcast.Types
	survey    *shape.Survey
	sampler   *shape.Sampler // nil unless the check scans all events for sample values
	positions []int64        // of the sample
	end       int64          // the last position that is covered
}

func (w *wholeLog) add(e shape.Entry, plain []byte, redacted bool, position int64) {
	w.survey.Add(e, plain, redacted)
	if w.sampler != nil && w.sampler.Add(e, plain, position) {
		w.positions = append(w.positions, position)
	}
}

// readTogether reads the log once for the consumers that are new or have a new event type, if there are several. It returns
// the results by the names of their scopes.
func (c Checker) readTogether(ctx context.Context, scopes []Scope) (map[string]*wholeLog, error) {
	scopes = slices.DeleteFunc(slices.Clone(scopes), func(s Scope) bool { return !s.Partial || s.Kind != shape.Event })
	if len(scopes) < 2 {
		return nil, nil
	}
	var distinct []*wholeLog
	results, byType := map[string]*wholeLog{}, map[string][]*wholeLog{}
	for _, s := range scopes {
		r, err := c.load(ctx, s)
		if err != nil {
			return nil, err
		}
		if slices.Contains(r.Accepted, s.fingerprint(s.Entries(), c.Ignore)) || !s.hasUnread(r) {
			continue
		}
		i := slices.IndexFunc(distinct, func(w *wholeLog) bool { return maps.Equal(w.types, s.Types) })
		if i < 0 {
			i, distinct = len(distinct), append(distinct, &wholeLog{types: s.Types, survey: s.Survey()})
			for name := range s.Types {
				byType[name] = append(byType[name], distinct[i])
			}
		}
		if len(r.Accepted) == 0 && len(s.fields(r)) > 0 && c.Budget == (Budget{}) {
			distinct[i].sampler = s.Sampler()
		}
		results[s.Name] = distinct[i]
	}
	if len(results) < 2 {
		return nil, nil
	}
	safe, err := c.SafeHead()
	if err != nil {
		return nil, err
	}
	if missing, err := c.lacksHistory(ctx, 0); err != nil || missing {
		return nil, err
	}
	add := func(e shape.Entry, data []byte, position int64) {
		plain := personal.Redacted(data)
		for _, w := range byType[e.Name] {
			w.add(e, plain, !bytes.Equal(plain, data), position)
		}
	}
	all := Scope{Scope: shape.Scope{Name: "new consumers"}}
	end, _, err := c.readEvents(ctx, all, slices.Sorted(maps.Keys(byType)), 0, add, func(int, int64) (bool, error) { return true, nil })
	for _, w := range distinct {
		w.end = min(safe, end)
	}
	return results, err
}

// hasUnread reports whether s is a consumer with a type that no earlier release of it has read.
func (s Scope) hasUnread(r *record) bool {
	return s.Partial && slices.ContainsFunc(s.Entries(), func(e shape.Entry) bool { return !hasName(r.Declared, e.Name) })
}
