package pgstore

import (
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
)

// finalWait limits the wait of awaitFinal, because the open transaction may be the caller's own.
const finalWait = 5 * time.Second

// awaitFinal implements the ability AwaitFinal. It sends no statement for a position that a reader of this store has passed.
func (s *Store) awaitFinal(ctx context.Context, p eventstore.Position) (reached bool, err error) {
	start := time.Now()
	for pause := time.Millisecond; p.Ordinal() > s.head.safe.Load(); pause = min(2*pause, pollMin) {
		safe, err := s.SafeHead(ctx)
		switch {
		case err != nil:
			return false, err
		case !p.After(safe):
			return true, nil
		case p.Ordinal() > s.head.highest.Load():
			return false, nil
		case time.Since(start) > finalWait:
			return false, fmt.Errorf("%w: an open transaction may still add events before position %s: end it, or try again", eventstore.ErrBusy, p)
		case !backoff.Sleep(ctx, pause):
			return false, ctx.Err()
		}
	}
	return true, nil
}
