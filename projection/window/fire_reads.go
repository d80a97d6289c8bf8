package window

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/projection/handlertx"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// fireReads records whether OnFire reads streams or other read models. Erasures then name the window, because a rebuild
// does not replace what OnFire has written.
type fireReads struct {
	reads      handlertx.Reads
	background *pgxpool.Pool // nil if the batch's transaction also installs the build
}

func newFireReads(ref registry.Ref, background *pgxpool.Pool) *fireReads {
	return &fireReads{reads: handlertx.Reads{Ref: ref, Untraced: true}, background: background}
}

func (f *fireReads) record(ctx context.Context, tap *handlertx.Tap) error {
	if f.background == nil {
		return f.reads.Record(ctx, tap, tap.Tx)
	}
	return f.reads.Record(ctx, tap, f.background)
}
