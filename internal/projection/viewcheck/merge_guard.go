package viewcheck

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// MergeGuard keeps a running view from keying the streams of two categories by their IDs. The checks of Migrate find the
// categories that are registered or stored, so it stops those that appear later. It is safe for concurrent use.
type MergeGuard struct {
	keys  Keys
	first atomic.Pointer[string]
}

// NewMergeGuard returns the guard of a view. keys has its folds of the kind [StreamID].
func NewMergeGuard(keys Keys) *MergeGuard {
	g := &MergeGuard{keys: keys}
	for _, folds := range keys {
		if i := slices.IndexFunc(folds, func(key foldKey) bool { return key.category != "" }); i >= 0 {
			g.first.Store(&folds[i].category)
		}
	}
	return g
}

// Learn finds the view's category in the log, so that every process admits the same one. Call it before events are folded.
// It uses the database only for the first events that need the guard. A nil guard learns nothing.
func (g *MergeGuard) Learn(ctx context.Context, db pgsql.DB, store string, events []eventstore.RecordedEvent) error {
	if g == nil || len(g.keys) == 0 || g.first.Load() != nil {
		return nil
	}
	sources := Sources{}
	for _, e := range events {
		if g.keys[e.Type] != nil && !slices.Contains(sources[e.Type], e.Stream.Category) {
			sources[e.Type] = append(sources[e.Type], e.Stream.Category)
		}
	}
	if len(sources) == 0 {
		return nil
	}
	if err := sources.Read(ctx, db, store); err != nil || len(g.keys.Merged(sources)) == 0 {
		return err
	}
	first, err := eventlog.Reader{DB: db, Schema: store}.FirstCategory(ctx, slices.Collect(maps.Keys(g.keys)))
	if err == nil && first != "" {
		g.first.CompareAndSwap(nil, &first)
	}
	return err
}

// Knows reports that [MergeGuard.Admit] accepts category without [MergeGuard.Learn].
func (g *MergeGuard) Knows(category string) bool {
	first := g.first.Load()
	return first != nil && *first == category
}

// Admit returns an error unless category is that of the first event with a key of the kind [StreamID].
func (g *MergeGuard) Admit(category string) error {
	if g.first.Load() == nil {
		g.first.CompareAndSwap(nil, new(category))
	}
	if first := *g.first.Load(); first != category {
		return fmt.Errorf("projection: ByStream would merge the streams of the categories %q and %q that have the same ID: %s", first, category, MergeRemedy)
	}
	return nil
}
