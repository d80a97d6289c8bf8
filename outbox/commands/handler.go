package commands

import (
	"context"

	"github.com/daybook-go/daybook/internal/command/dispatch/handling"
)

// Progress reports the progress of the command that is being handled under ctx. fraction is clamped to the range 0 to
// 1, and note is truncated to 1,000 bytes. Watchers of the operation see the latest values within about 100 ms.
//
// Progress only writes to memory, so it is cheap to call. It does nothing unless the command was queued.
func Progress(ctx context.Context, fraction float64, note string) {
	if p := handling.Of(ctx).Progress; p != nil {
		p.Set(fraction, note)
	}
}

// WasCarriedOut reports whether the command that is being compensated took effect in the store. Call it in the handler
// of a saga's undo command. If known is true and done is false, the original command had no effect and never will.
//
// known is false in these cases:
//   - The caller is not the handler of an undo.
//   - The type of the original command is declared [bus.WithoutKey].
//   - This process has no handler for the original command, and the command did not take effect.
//
// done covers only the store: the original handler may have had external effects although done is false. done is also
// false if the command's idempotency key has expired and the saga never received its result.
func WasCarriedOut(ctx context.Context) (done, known bool) {
	status := handling.Of(ctx).Undone
	return status.Done, status.Known
}
