package keydetail

import (
	"context"
	"slices"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
)

// maxGuarded limits the transactions that an attempt remembers as guarded. It keeps the latest.
const maxGuarded = 256

// MustRollBack reports whether a duplicate must be returned as an error, so that the caller's transaction does not commit
// its other statements again.
func MustRollBack(ctx context.Context) bool {
	tx := joined.From(ctx)
	c, _ := ctx.Value(contextKey{}).(command)
	return tx != nil && !tx.Is(c.Tx) && !replay.Active(ctx)
}

// NoteKey records that a write with a key of its own has taken effect in the transaction of ctx, if there is one.
func NoteKey(ctx context.Context) {
	if tx, a := joined.From(ctx), AttemptFrom(ctx); tx != nil && a != nil {
		a.Guard(tx)
	}
}

// Guard declares that tx commits only once for its work, so that its writes need no keys from the attempt.
func (a *Attempt) Guard(tx joined.Tx) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.guarded = append(a.guarded[max(0, len(a.guarded)+1-maxGuarded):], tx)
}

func (a *Attempt) guards(tx joined.Tx) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.ContainsFunc(a.guarded, tx.Is)
}
