package mover

import (
	"context"
	"log/slog"

	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// LogEarlyAnswers warns of the answers in an adopted store that wait for the start of their instance. An adoption copies
// nothing of sagas, and cannot wait for a start that may never come.
func LogEarlyAnswers(ctx context.Context, db pgsql.DB, schema string, logger *slog.Logger) {
	all, err := shapecheck.ListEarlyAnswers(ctx, db, schema)
	for _, early := range all {
		logger.Warn("daybook: adoption: answers that precede their start events stay in the old store: if such an instance starts, use `daybook saga answer`",
			"saga", early.Saga, "count", early.Count, "latest_keys", early.Keys)
	}
	if err != nil {
		logger.Warn("daybook: adoption: looking for answers that precede their start events failed", "error", err.Error())
	}
}
