package prefetch

import "context"

type foldKey struct{}

// ForFold returns a context for one read from store, whose events are only folded. That store may then leave out the
// fields that a fold does not use. A store behind a wrapper is a different value, so wrappers receive whole events.
func ForFold(ctx context.Context, store any) context.Context {
	return context.WithValue(ctx, foldKey{}, store)
}

// IsForFold reports whether ctx comes from [ForFold] with this store, which must be comparable.
func IsForFold(ctx context.Context, store any) bool { return ctx.Value(foldKey{}) == store }

// Forward passes the mark of [ForFold] from a store that never looks at events to the store behind it.
func Forward(ctx context.Context, from, to any) context.Context {
	if IsForFold(ctx, from) {
		return ForFold(ctx, to)
	}
	return ctx
}
