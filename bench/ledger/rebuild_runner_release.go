//go:build release

package ledger

import (
	"context"
	"log/slog"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/projection"
)

// timeBuild installs view, and runs it until it is active at the end of the history.
func (h history) timeBuild(ctx context.Context, view projection.Definition) (time.Duration, error) {
	quiet := slog.New(slog.DiscardHandler)
	store, err := postgres.New(ctx, h.pool, postgres.Config{Logger: quiet})
	if err != nil {
		return 0, err
	}
	defer store.Close()
	head := eventstore.MakeToken(store.Epoch(), eventstore.Mark{Position: eventstore.PositionAt(int64(h.events))})
	runner, err := projection.NewRunner(h.pool, store.Log(), projection.Config{Logger: quiet}, view)
	if err != nil {
		return 0, err
	}
	start := time.Now()
	if err := projection.Install(ctx, h.pool, view); err != nil {
		return 0, err
	}
	err = runner.CatchUp(ctx, head)
	return time.Since(start), err
}
