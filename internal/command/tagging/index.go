package tagging

import "context"

// KeyIndex is a store with unique keys.
type KeyIndex interface {
	// KeyHolders returns the streams that hold a value.
	KeyHolders(ctx context.Context, key Key) ([]string, error)
}
