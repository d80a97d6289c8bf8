package operations

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga/schedule"
)

// schedules has daily jobs that have fired once, and have failed with texts that quote the tenant's data.
var schedules = feature{
	name: "schedules",
	register: func(s *shop) {
		s.Schedule(schedule.Job{
			Name: "invoice", Cron: "0 0 * * *", EveryTenant: s.Shard() != "", Missed: schedule.All, Attempts: 1,
			Run: func(ctx context.Context, f schedule.Firing) error {
				s.outside.record(tenantOf(ctx), "invoice", dayOf(f.Slot))
				if f.Slot.Equal(midnight) {
					return errors.New("no invoice for " + markOf(tenantOf(ctx)))
				}
				return nil
			},
		})
		if s.Shard() == "s1" { // this job has no tenant, but reads the data of all
			s.Schedule(schedule.Job{Name: "report", Cron: "0 0 * * *", Attempts: 1, Run: func(_ context.Context, f schedule.Firing) error {
				if f.Slot.Equal(midnight) {
					return errors.New("no report on " + markOf(firstTenant))
				}
				return nil
			}})
		}
	},
	fill: func(t *tenant) {
		if t.shard == "s1" {
			livetest.Until(t, t.shop().pool, "the report is scheduled", "SELECT 'report' IN (SELECT job FROM daybook.schedules)")
		}
		t.outside.advanceTo(0)
	},
	read: func(t *tenant) {
		history, err := schedule.History(t.Context(), t.shop().pool, "invoice", schedule.OfTenant(t.storedName()))
		t.must(err)
		for _, r := range history {
			t.note("firing of "+dayOf(r.Slot), r.State, nil)
		}
	},
	proceed: func(t *tenant) { t.outside.advanceTo(day) },
}

func dayOf(slot time.Time) string { return fmt.Sprint("day ", 1+int(slot.Sub(midnight)/day)) }
