package tagging

import "context"

// KeyIndex is embedded by a store with unique keys.
type KeyIndex struct {
	holders func(context.Context, Key) ([]string, error)
}

// NewKeyIndex returns the index of a store, given the function that returns the streams that hold a value.
func NewKeyIndex(holders func(context.Context, Key) ([]string, error)) KeyIndex {
	return KeyIndex{holders}
}

func (i KeyIndex) index() KeyIndex { return i }

// WithKeys is a store that embeds a [KeyIndex].
type WithKeys interface{ index() KeyIndex }

// Holders returns the streams that hold a value.
func Holders(ctx context.Context, store WithKeys, key Key) ([]string, error) {
	return store.index().holders(ctx, key)
}
