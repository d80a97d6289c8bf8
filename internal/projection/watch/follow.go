package watch

import (
	"context"
	"errors"
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/worker/feed"
)

// Follow yields first, unless it is zero, and then each result that differs from the previous one. A row is yielded again
// when an error has ended. An error that still holds is repeated after each row. Follow returns nil when yield returns
// false, and otherwise the error of ctx or the refusal of the tenant.
func Follow[S any](ctx context.Context, tenant string, first Row, results <-chan feed.Result[Row], decode func(Row) (S, error), yield func(S, error) bool) error {
	var zero S
	for last, next := (feed.Result[Row]{}), (feed.Result[Row]{Row: first}); ctx.Err() == nil; {
		if err := next.Row.Refusal(tenant); err != nil {
			return err
		} else if errors.Is(next.Err, eventstore.ErrNoTenant) {
			return tenancy.ErrMissing
		}
		changed, recovered := !sameState(next.Row, last.Row, decode), next.Err == nil && last.Err != nil
		if next.Row.Digest != "" && (changed || recovered) && !yield(decode(next.Row)) {
			return nil
		}
		if next.Err != nil && (changed || next.Cause != last.Cause) && !yield(zero, next.Err) {
			return nil
		}
		last = next
		select {
		case next = <-results:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

func sameState[S any](a, b Row, decode func(Row) (S, error)) bool {
	if a.Digest == b.Digest || a.Fallback == 0 && b.Fallback == 0 {
		return a.Digest == b.Digest
	}
	x, errX := decode(a) // the documents of another version may have fields that S lacks
	y, errY := decode(b)
	return errX == nil && errY == nil && reflect.DeepEqual(x, y)
}
