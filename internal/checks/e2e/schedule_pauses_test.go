package e2e_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/saga/schedule"
)

func TestJobTakesTheRequestedPauses(t *testing.T) {
	t.Parallel()
	var calls atomic.Int64
	app := daybooktest.StartAt(t, time.Date(2027, time.March, 1, 0, 30, 0, 0, time.UTC), daybook.Config{}, func(app *daybook.App) {
		app.Schedule(schedule.Job{Name: "report", Cron: "0 1 * * *", Missed: schedule.Once, Run: func(context.Context, schedule.Firing) error {
			if calls.Add(1) < 7 {
				return bus.RetryAfter(10*time.Minute, errors.New("too many requests"))
			}
			return nil
		}})
	})
	for _, want := range []int64{4, 7} { // at 01:30 and 02:30
		app.Advance(t, time.Hour)
		if got := calls.Load(); got != want {
			t.Fatalf("got %d calls at %v, want %d", got, app.Now(), want)
		}
	}
}
