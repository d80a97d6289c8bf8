package prefetch

import "context"

type (
	foldKey   struct{}
	periodKey struct{}
)

// ForFold returns a context for one read from store, whose events are only folded. That store may then leave out the
// fields that a fold does not use.
func ForFold(ctx context.Context, store any) context.Context {
	return context.WithValue(ctx, foldKey{}, store)
}

// IsForFold reports whether ctx comes from [ForFold] with this store, which must be comparable.
func IsForFold(ctx context.Context, store any) bool {
	return store != nil && ctx.Value(foldKey{}) == store
}

// FromPeriod is like [ForFold] for a read of a whole stream, or of a snapshot and the events after it. That store may
// then begin at the stream's current period, and omit an older snapshot.
func FromPeriod(ctx context.Context, store any) context.Context {
	return context.WithValue(ctx, periodKey{}, store)
}

// IsFromPeriod reports whether ctx comes from [FromPeriod] with this store, which must be comparable.
func IsFromPeriod(ctx context.Context, store any) bool {
	return store != nil && ctx.Value(periodKey{}) == store
}

// Forward passes the mark of [ForFold] or [FromPeriod] from a store that never looks at events to the store behind it.
func Forward(ctx context.Context, from, to any) context.Context {
	if IsForFold(ctx, from) {
		return ForFold(ctx, to)
	}
	if IsFromPeriod(ctx, from) {
		return FromPeriod(ctx, to)
	}
	return ctx
}
