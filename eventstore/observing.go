package eventstore

import "github.com/daybook-go/daybook/internal/command/tagging"

// ObservingStore is a wrapper of a store that only observes, for example to log, count or trace. It passes each call on
// once, with the same arguments and a context derived from the caller's, and returns the result unchanged. With an App,
// use Config.ObserveStore instead.
//
// Repositories on such a wrapper keep all that the wrapped store can do, such as the cache, shared commits, the local steps
// of sagas, tenants and boundaries. Each of their events passes through the wrapper's Append or, with an idempotency key,
// AppendOnce, so keys need a wrapper that is a [OnceAppender]. A cached state may be used without a read.
//
// Each wrapper of several must declare the method itself. Embedding another ObservingStore is not enough.
type ObservingStore interface {
	// ObservedStore returns the store that the wrapper calls. It always returns the same one.
	ObservedStore() StreamReader
}

// keyIndexOf looks for the unique keys of store behind its observers.
func keyIndexOf(store StreamReader) (tagging.KeyIndex, bool) {
	const maxWrappers = 16 // ends a cycle
	for range maxWrappers + 1 {
		if index, ok := store.(tagging.KeyIndex); ok {
			return index, true
		}
		wrapper, ok := store.(ObservingStore)
		if !ok {
			break
		}
		store = wrapper.ObservedStore()
	}
	return nil, false
}
