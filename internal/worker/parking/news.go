package parking

import (
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// Transitions lists the results of a transaction that are logged for operators.
type Transitions struct {
	// Parked lists the failures that parked a key.
	Parked []ParkedFailure
	// Released lists the keys that were unblocked after being parked. A key that was already draining when the set was
	// loaded counts as parked.
	Released []BlockedKey
	// Stopped lists the redrives that reached their failure limit.
	Stopped []StoppedRedrive
}

// ParkedFailure is the failure that parked a key. Attempts includes the attempts before a redrive.
type ParkedFailure struct {
	Failure
	Attempts int
}

// StoppedRedrive is a redrive that has stopped, with its number of failed items.
type StoppedRedrive struct {
	Redrive uuid.UUID
	Failed  int
}

// Transitions returns the results of the changes. Call it after Committed.
func (c *Changes) Transitions() Transitions { return c.transitions }

func (c *Changes) noteParked(f Failure, attempts int) {
	if f.Due.IsZero() {
		c.transitions.Parked = append(c.transitions.Parked, ParkedFailure{f, attempts})
	}
}

// countOutcome adds a finished item to the counters of its redrive. For a failed item it locks the redrive first, so
// that exactly one of several owners sees it stop.
func (c *Changes) countOutcome(b *pgx.Batch, i RedriveItem, outcome string, now time.Time) {
	o := c.set.owner
	if outcome != ItemFailed {
		b.Queue(o.sql(tallySQL), i.Redrive, i.Number, outcome, now)
		return
	}
	var before, after string
	var failed int
	b.Queue(o.sql(lockRedriveSQL), i.Redrive).Query(func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&before}, func() error { return nil })
		return err
	})
	b.Queue(o.sql(tallySQL), i.Redrive, i.Number, outcome, now).Query(func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&after, &failed}, func() error { return nil })
		if err == nil && before == "running" && after == "stopped" {
			c.transitions.Stopped = append(c.transitions.Stopped, StoppedRedrive{i.Redrive, failed})
		}
		return err
	})
}
