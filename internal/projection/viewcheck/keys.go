package viewcheck

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"runtime"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// KeyKind describes how a view's key is derived from the stream of an event.
type KeyKind int

// The kinds of keys.
const (
	OtherKey   KeyKind = iota
	OwnID              // the user's own function, which returns the stream's ID for a sample event
	LikelyID           // like OwnID, but the function may be or call the built-in one
	StreamID           // a built-in key: the ID without the category
	StreamName         // a built-in key: the category and the ID
)

// KindOf recognizes the built-in key functions of package projection, whose import path is pkg. Instances of a generic
// function cannot be compared, so KindOf reads the function's name. Generic code wraps a built-in function in a
// closure, which gives LikelyID. OwnID and LikelyID hold only if [ReturnsID] confirms them.
func KindOf(key any, pkg string) KeyKind {
	switch name, _, generic := strings.Cut(runtime.FuncForPC(reflect.ValueOf(key).Pointer()).Name(), "["); {
	case name == pkg+".ByStream":
		return StreamID
	case name == pkg+".ByStreamName":
		return StreamName
	case generic:
		return LikelyID
	}
	return OwnID
}

// Keys lists the kinds of keys of each stored event type.
type Keys map[string][]foldKey

// foldKey describes the key of one fold. category is empty unless the fold skips all other categories.
type foldKey struct {
	kind     KeyKind
	category string
}

// Add records a kind for some stored types.
func (k Keys) Add(kind KeyKind, types ...string) { k.AddIn("", kind, types...) }

// AddIn is [Keys.Add] for a fold that reads only one category. An empty category means all.
func (k Keys) AddIn(category string, kind KeyKind, types ...string) {
	for _, t := range types {
		k[t] = append(k[t], foldKey{kind, category})
	}
}

// all reports whether there are keys, and all have this kind.
func (k Keys) all(kind KeyKind) bool {
	keys := slices.Concat(slices.Collect(maps.Values(k))...)
	return len(keys) > 0 && !slices.ContainsFunc(keys, func(key foldKey) bool { return key.kind != kind })
}

// Stored returns the ID or name under which the store holds the stream that a tenant's key names.
func (k Keys) Stored(tenant string, key any) string {
	text, _ := key.(string)
	if tenant != "" && k.all(StreamName) {
		return tenancy.Key(tenant, text)
	}
	return tenancy.Prefix(tenant, text)
}

// ReturnsID reports whether a pure key function returns the ID of the stream that it is given. The function may be
// nil, or panic.
func ReturnsID(key func(eventstore.StreamID) string) bool {
	defer func() { _ = recover() }()
	stream := eventstore.NewStreamID("sample", "Id.1")
	return key(stream) == stream.ID
}

// Sources lists the categories whose streams have each event type.
type Sources map[string][]string

// Merged returns the categories whose streams share a key when they have the same ID, or nil. An [OwnID]
// may join aggregates on purpose, so it counts only if one event type has several categories.
func (k Keys) Merged(sources Sources) []string {
	var builtIn, merged []string
	distinct := func(categories []string) []string { return slices.Compact(slices.Sorted(slices.Values(categories))) }
	for eventType, keys := range k {
		categories := distinct(sources[eventType])
		for _, key := range keys {
			switch {
			case key.category != "":
				builtIn = append(builtIn, key.category)
			case key.kind == StreamID || key.kind == LikelyID:
				builtIn = append(builtIn, categories...)
			case key.kind == OwnID && len(categories) > 1:
				merged = append(merged, categories...)
			}
		}
	}
	if len(distinct(builtIn)) > 1 {
		merged = append(merged, builtIn...)
	}
	return distinct(merged)
}

// These limits bound the search for the event types of each category.
const maxCategories, categoryEvents = 200, 1000

// Read adds the event types in the first and last streams of each category that s lacks.
func (s Sources) Read(ctx context.Context, db pgsql.DB, store string) error {
	log := eventlog.Reader{DB: db, Schema: store}
	categories, err := log.Categories(ctx, maxCategories)
	if err != nil {
		return err
	}
	known := slices.Concat(slices.Collect(maps.Values(s))...)
	for _, category := range categories {
		if slices.Contains(known, category) {
			continue
		}
		types, err := log.SampleTypes(ctx, category, categoryEvents)
		if err != nil {
			return fmt.Errorf("read the event types of category %q: %w", category, err)
		}
		for _, eventType := range types {
			s[eventType] = append(s[eventType], category)
		}
	}
	return nil
}

// MergeRemedy says how a projection declares what it means by a key that several categories share.
const MergeRemedy = "key it by projection.ByStreamName in a new Version, or set `SharedIDs: true` if equal IDs belong in one row or never occur"
