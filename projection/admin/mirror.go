package admin

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Resend makes the workers send every row of a mirror again, like the method Resend of projection.Mirror.
// [Projections.History] lists the action under the name "mirror/NAME".
func (p *Projections) Resend(ctx context.Context, name string) error {
	ref := mirror.Ref{Store: p.schema, Name: safetext.Clean(name)}
	if p.pool == nil {
		return fmt.Errorf("projection: resend mirror %q: pool is nil: pass the store's pool to admin.New", name)
	}
	err := pgsql.Transact(ctx, p.recording("resend", ref.HistoryName(), 0), pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
		found, err := ref.StartCopy(ctx, tx)
		if !found {
			return cmp.Or(err, fmt.Errorf("%w: no such mirror is installed: see `daybook status`", ErrRefused))
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("projection: resend mirror %q: %w", name, err)
	}
	return nil
}
