package findingstore

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/internal/pg/eventrows"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// HistoryMissing is the code of the finding that a table partition of the log is detached or dropped.
const HistoryMissing = "history-missing"

// CheckHistory reports the first missing table partition. It reads no events.
func CheckHistory(ctx context.Context, db pgsql.DB, schema string) ([]finding.Finding, error) {
	err := eventrows.RequireAll(ctx, db, schema)
	if missing, ok := errors.AsType[*eventstore.HistoryError](err); ok {
		return []finding.Finding{{Code: HistoryMissing, Cause: missing.Reason, Remedy: missing.Remedy}}, nil
	}
	return nil, err
}

// WithCurrentHistory replaces the recorded findings of missing history with the present state. An older schema and a
// role that may not check it keep the recorded ones.
func WithCurrentHistory(ctx context.Context, db pgsql.DB, schema string, list []Stored) ([]Stored, error) {
	current, err := CheckHistory(ctx, db, schema)
	if pgsql.Is(err, "42883", pgsql.InsufficientPrivilege) { // undefined_function
		return list, nil
	} else if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(s Stored) bool {
		return s.Code == HistoryMissing && (len(current) == 0 || s.Cause != current[0].Cause)
	})
	if len(current) > 0 && !slices.ContainsFunc(list, func(s Stored) bool { return s.Code == HistoryMissing }) {
		list = slices.Insert(list, 0, Stored{current[0], "the database", Start, time.Now()})
	}
	return list, nil
}
