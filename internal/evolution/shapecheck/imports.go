package shapecheck

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// MaxUnknown is the most categories, and the most types, that an [ImportReport] lists.
const MaxUnknown = 100

// reading is the part of a record that says how the latest release reads events. A release that does not know it
// drops it when it saves the record, so it never describes a replaced release.
type reading struct {
	Release string          `json:"release"`
	Digest  string          `json:"digest"` // of Shapes, which say more than the release's fingerprint
	Ignore  []string        `json:"ignore,omitempty"`
	Shapes  json.RawMessage `json:"shapes"` // a shape.Reading, which a start need not decode
}

// describe records how a release reads the events of s, and reports whether that changed r.
func (c Checker) describe(s Scope, r *record, release string) bool {
	if s.Kind != shape.Event {
		return false
	}
	shapes, _ := json.Marshal(s.Describe()) // this type always encodes
	digest := fmt.Sprintf("%.12x", sha256.Sum256(shapes))
	if r.Reading.Release == release && r.Reading.Digest == digest {
		return false
	}
	r.Reading = reading{release, digest, c.Ignore, shapes}
	return true
}

// ImportReport lists what an [ImportCheck] could not check.
type ImportReport struct {
	NoAggregates      bool              `json:"no_aggregates,omitempty"` // the store has recorded none, so no category is listed
	UnknownCategories []UnknownCategory `json:"unknown_categories,omitempty"`
	UnknownTypes      []UnknownType     `json:"unknown_types,omitempty"`
	// OwnDecoders has the kinds of values, and the content types, that only the application can decode.
	OwnDecoders []string `json:"own_decoders,omitempty"`
}

// UnknownCategory is a category that no aggregate loads. Line is that of its first event.
type UnknownCategory struct {
	Category string `json:"category"`
	Line     int64  `json:"line"`
	Nearest  string `json:"nearest,omitempty"` // a similar category of an aggregate, which the caller sets
}

// UnknownType is a schema version of a type that has no recorded shape. Line is that of its first event.
type UnknownType struct {
	Type          string `json:"type"`
	SchemaVersion int    `json:"schema_version"`
	Line          int64  `json:"line"`
}

// Misfit is the first event with a problem for which the next start would be refused, or that would be misread.
type Misfit struct {
	Line    int64
	Stream  string
	Release string // the fingerprint of the release that cannot read the event
	Text    string
	problem shape.Problem
}

// ImportCheck predicts what the check at the next start will say about events that are not stored yet. It runs that
// check's survey on the recorded readings, so it needs no Go types. Its memory does not grow with the events.
type ImportCheck struct {
	ImportReport
	checker    Checker
	source     ImportSource
	aggregates map[string]*importScope // by category; nil if an earlier release has recorded the aggregate
	scopes     []*importScope
}

// ImportSource says what has written the payloads of an import, and thus what an [ImportCheck] requires of them.
type ImportSource int

const (
	// FromProgram requires only that the application can start.
	FromProgram ImportSource = iota
	// FromExport also requires that no value is null or repeated where the Go type would hide that.
	FromExport
	// FromOtherSystem also requires every field that the Go type always writes, and an aggregate's own category.
	FromOtherSystem
)

type importScope struct {
	Scope
	reading
	shapes *shape.Reading
	survey *shape.Survey
	found  []Misfit
	// misplaced has the first event of each type that does not belong to its stream's category.
	misplaced map[string]Misfit
}

// readingsSQL selects the aggregates and the consumers of events, except those that the ledger of names shows to be gone.
const readingsSQL = `
SELECT s.scope, coalesce(s.record -> 'reading', '{}')
  FROM {schema}.shapes s LEFT JOIN {schema}.shapes l ON l.scope = 'names', regexp_replace(s.scope, '^saga events ', 'saga ') key
 WHERE (s.scope LIKE 'aggregate %' OR s.record ? 'reading' AND coalesce(l.record ? key, true))
   AND l.record -> key -> 'dropped' IS DISTINCT FROM 'true' ORDER BY 1`

// NewImportCheck loads the readings of the store's aggregates and consumers.
func (c Checker) NewImportCheck(ctx context.Context, source ImportSource) (*ImportCheck, error) {
	ic := &ImportCheck{checker: c, source: source, aggregates: map[string]*importScope{}}
	var name string
	var data []byte
	rows, _ := c.DB.Query(ctx, pgsql.Expand(readingsSQL, c.Schema))
	_, err := pgx.ForEachRow(rows, []any{&name, &data}, func() error {
		s, err := ic.restore(name, data)
		if category, ok := strings.CutPrefix(name, aggregateScope); ok {
			ic.aggregates[category] = s
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read the recorded shapes: %w", err)
	}
	ic.NoAggregates = len(ic.aggregates) == 0
	return ic, nil
}

// restore adds a scope. It returns nil for one without a reading, and for a consumer with the types of another.
func (ic *ImportCheck) restore(name string, data []byte) (*importScope, error) {
	s := &importScope{misplaced: map[string]Misfit{}}
	if err := json.Unmarshal(data, &s.reading); err != nil || s.Release == "" {
		return nil, err
	}
	s.Name, s.Partial = name, !strings.HasPrefix(name, aggregateScope)
	if s.Partial && slices.ContainsFunc(ic.scopes, func(other *importScope) bool { return other.Partial && other.Release == s.Release }) {
		return nil, nil
	}
	if err := json.Unmarshal(s.Shapes, &s.shapes); err != nil {
		return nil, err
	}
	s.Set = s.shapes.Set([]upcast.Codec{eventstore.Msgpack, eventstore.JSON, eventstore.MsgpackJSONTags}, func(kind string) {
		if !slices.Contains(ic.OwnDecoders, kind) {
			ic.OwnDecoders = append(ic.OwnDecoders, kind)
		}
	})
	s.survey = s.Survey()
	s.survey.Exact, s.survey.Old = ic.source != FromProgram, ic.source == FromExport
	ic.scopes = append(ic.scopes, s)
	return s, nil
}

// Categories returns the categories of the store's aggregates, sorted.
func (ic *ImportCheck) Categories() []string { return slices.Sorted(maps.Keys(ic.aggregates)) }

// Add inspects an event. line identifies it in the results.
func (ic *ImportCheck) Add(line int64, stream string, e shape.Entry, data []byte) {
	category, _, _ := strings.Cut(stream, "-")
	if control.Is(category, e.Name) {
		return
	}
	own, loaded := ic.aggregates[category]
	if !loaded && !ic.NoAggregates && len(ic.UnknownCategories) < MaxUnknown &&
		!slices.ContainsFunc(ic.UnknownCategories, func(u UnknownCategory) bool { return u.Category == category }) {
		ic.UnknownCategories = append(ic.UnknownCategories, UnknownCategory{Category: category, Line: line})
	}
	var known bool
	var other *importScope // an aggregate that has the type
	for _, s := range ic.scopes {
		if !s.shapes.Knows(e) {
			continue
		}
		known = known || s == own || !loaded
		if !s.Partial {
			other = s
		}
		if (s == own || s.Partial) && !slices.Contains(s.Ignore, e.Name) {
			for _, p := range s.survey.Add(e, personal.Redacted(data), false) {
				if !isInexact(p) || s == own || own == nil { // the aggregate's own type says what a payload must have
					s.found = append(s.found, Misfit{Line: line, Stream: stream, Release: s.Release, problem: p})
				}
			}
		}
	}
	switch unknown := (UnknownType{Type: e.Name, SchemaVersion: e.Version, Line: line}); {
	case !loaded && other != nil && ic.source == FromOtherSystem:
		other.noteMisplaced(line, stream, e.Name, "belongs to %s, which does not load the category %q: correct the stream's category", other.Name, category)
	case known:
	case own == nil || slices.Contains(own.Ignore, e.Name):
		if len(ic.UnknownTypes) < MaxUnknown && !slices.ContainsFunc(ic.UnknownTypes, func(u UnknownType) bool { u.Line = line; return u == unknown }) {
			ic.UnknownTypes = append(ic.UnknownTypes, unknown)
		}
	case other != nil:
		own.noteMisplaced(line, stream, e.Name, "belongs to %s, and not to %s: correct the stream's category", other.Name, own.Name)
	default:
		own.noteMisplaced(line, stream, e.Name, "in schema version %d is unknown to %s: correct it, or declare it with TypeOf, RenamedFrom or Retired and migrate", e.Version, own.Name)
	}
}

func isInexact(p shape.Problem) bool {
	return p.Change == shape.Null || p.Change == shape.Lacking || p.Change == shape.Repeated
}

func (s *importScope) noteMisplaced(line int64, stream, eventType, format string, args ...any) {
	if _, noted := s.misplaced[eventType]; !noted && len(s.misplaced) < MaxUnknown {
		text := fmt.Sprintf("type %q ", eventType) + fmt.Sprintf(format, args...)
		s.misplaced[eventType] = Misfit{Line: line, Stream: stream, Release: s.Release, Text: text}
	}
}

// Misfits returns the problems of the added events, in the order of their lines.
func (ic *ImportCheck) Misfits(ctx context.Context) (misfits []Misfit, _ error) {
	for _, s := range ic.scopes {
		refused := s.confirm(&record{imported: true}, s.survey, nil)
		// A consumer takes an unknown field for a misnamed one only if no event has the right name, so stored events count too.
		if s.Partial && slices.ContainsFunc(refused, func(p shape.Problem) bool { return p.Change == shape.Dropped }) {
			add := func(e shape.Entry, data []byte, _ int64) { s.survey.Add(e, personal.Redacted(data), false) }
			names := slices.Collect(maps.Keys(s.shapes.Types))
			if _, _, err := ic.checker.readEvents(ctx, s.Scope, names, 0, add, func(int, int64) (bool, error) { return true, nil }); err != nil {
				return nil, fmt.Errorf("check the shapes of %s: %w", s.Name, err)
			}
			refused = s.confirm(&record{imported: true}, s.survey, nil)
		}
		misfits = slices.AppendSeq(misfits, maps.Values(s.misplaced))
		for _, m := range s.found {
			if isInexact(m.problem) || slices.ContainsFunc(refused, m.problem.Same) {
				m.Text = "in " + s.Name + ", " + s.shapes.Explain(m.problem)
				misfits = append(misfits, m)
			}
		}
	}
	slices.SortStableFunc(misfits, func(a, b Misfit) int { return cmp.Compare(a.Line, b.Line) })
	return misfits, nil
}

// WarnOfImport logs the first reason for which the next start would refuse events that are about to be stored.
func (c Checker) WarnOfImport(ctx context.Context, events []eventstore.RecordedEvent) {
	const refused = "daybook: the application's next start will refuse imported events, and a stored event cannot be corrected"
	if !c.Logger.Enabled(ctx, slog.LevelWarn) {
		return
	}
	var misfits []Misfit
	ic, err := c.NewImportCheck(ctx, FromProgram)
	if err == nil {
		for i, e := range events {
			ic.Add(int64(i+1), e.Stream.String(), shape.Entry{Name: e.Type, Version: max(e.SchemaVersion, 1), ContentType: e.ContentType}, e.Data)
		}
		misfits, err = ic.Misfits(ctx)
	}
	if err != nil {
		c.Logger.Warn("daybook: imported events could not be compared with the recorded shapes", "error", err.Error())
	} else if len(misfits) > 0 {
		c.Logger.Warn(refused, "event", misfits[0].Line, "problem", misfits[0].Text)
	}
}
