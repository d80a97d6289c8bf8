//go:build !release

package ledger

import (
	"context"
	"log/slog"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/checks/catchup"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/projection"
)

// timeBuild installs view, and runs it until it is active at the end of the history.
func (h history) timeBuild(ctx context.Context, view projection.Definition) (time.Duration, error) {
	quiet := slog.New(slog.DiscardHandler)
	store, err := pgstore.New(ctx, h.pool, pgstore.Config{Logger: quiet})
	if err != nil {
		return 0, err
	}
	defer store.Close()
	head := eventstore.MakeToken(store.Epoch(), eventstore.Mark{Position: eventstore.PositionAt(int64(h.events))})
	runner, err := projector.NewRunner(h.pool, catchup.Prefix(store.Log(), head), projection.Config{Logger: quiet}, view)
	if err != nil {
		return 0, err
	}
	start := time.Now()
	if err := projector.Install(ctx, h.pool, view); err != nil {
		return 0, err
	}
	err = catchup.To(ctx, h.pool, runner.Run, projection.NewWaiter(h.pool, projection.WaiterConfig{}), head, []projection.Named{view})
	return time.Since(start), err
}
