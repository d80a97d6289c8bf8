package findingstore

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// The codes of the findings about the log.
const (
	// HistoryMissing means that a table partition is detached or dropped.
	HistoryMissing = "history-missing"
	// LogUnsafe means that a condition of the safe head does not hold.
	LogUnsafe = "log-unsafe"
)

// CheckLog reports the first missing table partition, and the settings under which readers would skip events. It reads
// no events.
func CheckLog(ctx context.Context, db pgsql.DB, schema string) (found []finding.Finding, _ error) {
	err := eventlog.RequireAll(ctx, db, schema)
	if missing, ok := errors.AsType[*eventstore.HistoryError](err); ok {
		found = append(found, finding.Finding{Code: HistoryMissing, Cause: missing.Reason, Remedy: missing.Remedy, Incident: true})
	} else if err != nil {
		return nil, err
	}
	var subject, cause, remedy string
	rows, _ := db.Query(ctx, pgsql.Expand(eventlog.UnsafeSQL, schema))
	_, err = pgx.ForEachRow(rows, []any{&subject, &cause, &remedy}, func() error {
		found = append(found, finding.Finding{
			Code: LogUnsafe, Subject: subject, Incident: true,
			Cause: cause + ", so readers of the log wait, because they could skip events", Remedy: remedy,
		})
		return nil
	})
	return found, err
}

// WithCurrentLog replaces the recorded findings about the log with the present state. An older schema and a role that may
// not check it keep the recorded ones.
func WithCurrentLog(ctx context.Context, db pgsql.DB, schema string, list []Stored) ([]Stored, error) {
	current, err := CheckLog(ctx, db, schema)
	if pgsql.Is(err, "42883", pgsql.InsufficientPrivilege) { // undefined_function
		return list, nil
	} else if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(s Stored) bool { // another table partition may be missing now
		return s.Code == HistoryMissing && !slices.ContainsFunc(current, func(f finding.Finding) bool { return f.Cause == s.Cause })
	})
	isOfLog := func(code string) bool { return code == HistoryMissing || code == LogUnsafe }
	return withCurrent(list, isOfLog, current, "the database"), nil
}
