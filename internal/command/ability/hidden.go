package ability

import (
	"context"
	"reflect"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore"
)

// Search looks for the store that an undeclared wrapper hides, so that this store can log what the wrapper turns off,
// and its App can clean the repository's snapshots. A nil Search has ended.
type Search struct {
	found func(hidden *Set)
	ended atomic.Bool
}

// FindHidden calls found at most once, with the abilities of the [Describer] behind an undeclared wrapper. If the wrapper
// embeds that store, it does so before it returns. Otherwise only a read can find the store; see [Search.Attach].
func (s *Set) FindHidden(found func(hidden *Set)) *Search {
	if s.IsOwn() {
		return nil
	}
	if hidden := findEmbedded(reflect.ValueOf(s.Store), maxWrappers); hidden != nil {
		found(hidden)
		return nil
	}
	return &Search{found: found}
}

// NearestApp returns the App of the store, or of one that it embeds. Use it only for checks that hold behind any wrapper.
func (s *Set) NearestApp() Optional[App] {
	if hidden := findEmbedded(reflect.ValueOf(s.Store), maxWrappers); hidden != nil {
		return hidden.App
	}
	return s.App
}

var readerType = reflect.TypeFor[eventstore.StreamReader]()

// findEmbedded reads only embedded stores, which the wrapper's promoted methods also read without a lock.
func findEmbedded(wrapper reflect.Value, wrappers int) *Set {
	for _, field := range embedded(wrapper) {
		if wrappers == 0 || !hasMethods(field, readerType) {
			continue
		}
		if field.CanInterface() && field.Kind() != reflect.Struct && !field.IsZero() {
			if hidden := described(field.Interface()); hidden != nil {
				return hidden
			}
		}
		if hidden := findEmbedded(field, wrappers-1); hidden != nil {
			return hidden
		}
	}
	return nil
}

type searchKey struct{}

// Attach returns the context for a read through the wrapper. Nothing else passes through the application's code.
func (s *Search) Attach(ctx context.Context) context.Context {
	if s == nil || s.ended.Load() {
		return ctx
	}
	return context.WithValue(ctx, searchKey{}, s)
}

// AnswerSearch ends the search of ctx, if it has one. A store with Speedups calls it for each read of a stream.
func (s *Set) AnswerSearch(ctx context.Context) {
	if search, ok := ctx.Value(searchKey{}).(*Search); ok && !search.ended.Swap(true) {
		search.found(s)
	}
}
