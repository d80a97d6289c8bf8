package dispatch

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

// joinPauses extends the pauses of sagas' calls to the versions on the bus. The leader and the claimant call it before
// they read a command, and it does nothing after its first success.
func (s *scheduler) joinPauses(ctx context.Context, db *pgxpool.Pool) error {
	if s.joinedPauses.Load() {
		return nil
	}
	calls := slices.DeleteFunc(s.bus.Types(), func(commandType string) bool {
		_, _, isCall := queue.SplitCall(commandType)
		return !isCall
	})
	var paused []string
	if len(calls) > 0 {
		if err := s.transact(ctx, db, func(b *pgx.Batch) {
			s.table.Lock(b, s.clock.inTable())
			s.table.JoinPauses(b, calls, &paused)
		}); err != nil {
			return fmt.Errorf("commands: apply the pauses of other saga versions: %w", err)
		}
	}
	s.joinedPauses.Store(true)
	for _, commandType := range paused {
		s.log.Warn("a call is paused, because an operator has paused it in another version of its saga",
			"type", commandType, "remedy", safetext.Command("daybook command resume %s --reason WHY", commandType))
	}
	return nil
}
