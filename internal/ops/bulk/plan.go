package bulk

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/backoff"
)

// Lock serializes the creation of plans under one name until tx ends, so that no item is in two running plans.
func Lock(ctx context.Context, tx pgx.Tx, name string) error {
	_, err := tx.Exec(ctx, `SELECT pg_advisory_xact_lock(hashtextextended($1, 0))`, name)
	return err
}

// Confirmed returns an error if a selection has grown beyond the size that the operator confirmed. If expect is 0, any
// size is accepted.
func Confirmed(selected, expect int, items string) error {
	if expect > 0 && selected > expect {
		return fmt.Errorf("%d %s are selected by now, not %d: look again", selected, items, expect)
	}
	return nil
}

// Watch polls a plan of type P.
type Watch[P any] struct {
	Every time.Duration // default 1 s
	Read  func(context.Context) (P, error)
	Ended func(P) bool
	// Report, if set, receives the first plan and each later one whose Progress differs.
	Report   func(P)
	Progress func(P) string
}

// Wait polls until the plan has ended. On an error it returns the last plan that it read; the plan keeps running.
func (w Watch[P]) Wait(ctx context.Context, plan P) (P, error) {
	for reported := ""; ; {
		if progress := w.Progress(plan); progress != reported && w.Report != nil {
			reported = progress
			w.Report(plan)
		}
		if w.Ended(plan) {
			return plan, nil
		}
		if !backoff.Sleep(ctx, cmp.Or(w.Every, time.Second)) {
			return plan, ctx.Err()
		}
		next, err := w.Read(ctx)
		if err != nil {
			return plan, cmp.Or(ctx.Err(), err)
		}
		plan = next
	}
}
