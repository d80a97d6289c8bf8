package schedule_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/testkit/kittest"
	"github.com/daybook-go/daybook/saga/schedule"
)

// The App runs a job every night. The example moves the clock of package daybooktest instead of waiting.
func Example() {
	register := func(app *daybook.App) {
		app.Schedule(schedule.Job{
			Name: "nightly-report", Cron: "30 2 * * *", Zone: "Europe/Berlin", Missed: schedule.Once,
			Run: func(_ context.Context, f schedule.Firing) error {
				fmt.Println("report of", f.Slot.UTC())
				return nil
			},
		})
	}

	kittest.Example(func(t testing.TB) {
		app := daybooktest.StartAt(t, time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC), daybook.Config{}, register)
		app.Advance(t, 24*time.Hour)
	})
	// Output:
	// report of 2027-01-05 01:30:00 +0000 UTC
	// PASS
}
