// Package overview reads the state of a store and its workers, and ranks the problems in it. The CLI, the console and
// the gauges all show this reading, so they agree.
//
// Ages are measured by the database's clock. The JSON form is the output of `daybook status -o json`.
package overview

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection/admin"
)

// Reading is the state of a store at one moment.
type Reading struct {
	At     time.Time `json:"at"`
	Schema string    `json:"schema"`
	// Problems are ordered by urgency.
	Problems []Problem `json:"problems"`
	Log      Log       `json:"log"`
	// Consumers are ordered by name and version. A shadow follows the version that it rebuilds.
	Consumers []Consumer `json:"consumers"`
	// Outbox holds the unpublished messages, and DeadLetters those of all consumers in service.
	Outbox        Backlog   `json:"outbox"`
	DeadLetters   Backlog   `json:"dead_letters"`
	Sagas         []Saga    `json:"sagas"`
	OverdueTimers Backlog   `json:"overdue_timers"` // of sagas
	Schedules     Schedules `json:"schedules"`
	Erasures      Backlog   `json:"pending_erasures"`

	noRelay        bool
	windows        []lateEvents
	retrying       []retryingCommands
	findings       []findingstore.Stored // not accepted
	missingHistory finding.Finding       // set even if the finding is accepted
}

// Backlog is a number of waiting items and the age of the oldest.
type Backlog struct {
	Count int64         `json:"count"`
	Age   time.Duration `json:"age_ns"`
	// Estimated reports that there were too many rows to count.
	Estimated bool `json:"estimated,omitempty"`
}

func (b *Backlog) add(o Backlog) {
	*b = Backlog{b.Count + o.Count, max(b.Age, o.Age), b.Estimated || o.Estimated}
}

// reader fills a reading from one snapshot.
type reader struct {
	Reading
	tx          pgx.Tx
	projections []admin.Status
	deadLetters []deadletter.ConsumerStatus
}

// Read uses one connection at a time and needs no write access. It fails if any part cannot be read, and ctx limits its time.
// Its cost depends on the number of segments, blocked keys and schedules, not on that of events or finished sagas.
func Read(ctx context.Context, pool *pgxpool.Pool, schema string) (Reading, error) {
	schema = cmp.Or(schema, pgsql.DefaultSchema)
	r := reader{Reading: Reading{Schema: schema}}
	if err := r.read(ctx, pool); err != nil {
		return Reading{}, fmt.Errorf("read the status of schema %q: %w", schema, err)
	}
	r.diagnose()
	return r.Reading, nil
}

func (r *reader) read(ctx context.Context, pool *pgxpool.Pool) error {
	letters, err := deadletter.New(pool, deadletter.Config{Schema: r.Schema})
	if err != nil {
		return err
	}
	if r.deadLetters, err = letters.Status(ctx); err != nil {
		return err
	}
	if r.projections, err = admin.New(pool, r.Schema).List(ctx); err != nil {
		return err
	}
	if err := r.readWindows(ctx, pool); err != nil {
		return err
	}
	if err := r.readFindings(ctx, pool); err != nil {
		return err
	}
	if err := r.readRetrying(ctx, pool); err != nil {
		return err
	}
	return bulk.Tx{ReadOnly: true}.Run(ctx, pool, func(tx pgx.Tx) error {
		r.tx = tx
		for _, part := range []func(context.Context) error{r.readLog, r.readConsumers, r.readUnconsumed, r.readSagas, r.readSchedules, r.readErasures} {
			if err := part(ctx); err != nil {
				return err
			}
		}
		return nil
	})
}

// row scans one row. A NULL time is read as zero.
func (r *reader) row(ctx context.Context, sql string, args []any, into ...any) error {
	return r.tx.QueryRow(ctx, pgsql.Expand(sql, r.Schema), args...).Scan(bulk.Into(into...)...)
}

// query runs a statement in the reading's transaction. An error is reported by the returned rows.
func (r *reader) query(ctx context.Context, sql string, args ...any) pgx.Rows {
	rows, _ := r.tx.Query(ctx, pgsql.Expand(sql, r.Schema), args...)
	return rows
}

// age returns the time from t to the reading, or 0 for the zero time.
func (r *Reading) age(t time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return max(r.At.Sub(t), 0)
}

// Span formats a duration in its largest unit, such as "45s" or "3h".
func Span(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%dm", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", int(d.Hours()))
	}
	return fmt.Sprintf("%dd", int(d.Hours()/24))
}

func (r *reader) readErasures(ctx context.Context) error {
	var oldest time.Time
	err := r.row(ctx, erasuresSQL, []any{maxCounted}, &r.Erasures.Count, &oldest)
	r.Erasures.Age, r.Erasures.Estimated = r.age(oldest), r.Erasures.Count == maxCounted
	return err
}

const erasuresSQL = `
SELECT count(*), min(requested_at) FROM (SELECT requested_at FROM {schema}.erasures WHERE completed_at IS NULL ORDER BY number LIMIT $1) e`
