package scheduler

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/daybook-go/daybook/saga/schedule"
)

func TestIdleSchedulesAreNotRewritten(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var tenants []string
	for n := range 50 {
		tenants = append(tenants, fmt.Sprintf("t%02d", n))
	}
	cfg := w.config()
	cfg.Clock = nil
	r := w.runner(cfg, schedule.Job{
		Name: "bill", Cron: "0 0 * * *", Missed: schedule.Once, Run: new(callLog).run, Tenants: func(context.Context) ([]string, error) { return tenants, nil },
	})
	// refresh ages all rows, and returns how many of them a refresh then writes, and the tenants that are orphaned.
	refresh := func(age time.Duration) (written int, orphaned []string) {
		w.exec(`UPDATE daybook.schedules SET seen_at = seen_at - $1::interval`, age)
		before := queryValue[string](w, `SELECT coalesce(min(xmin::text), '') FROM daybook.schedules`)
		if err := r.Refresh(t.Context()); err != nil {
			t.Fatal(err)
		}
		list, err := schedule.List(t.Context(), w.pool)
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range list {
			if s.Orphaned {
				orphaned = append(orphaned, s.Tenant)
			}
		}
		return queryValue[int](w, `SELECT count(*) FROM daybook.schedules WHERE xmin::text <> '`+before+`'`), orphaned
	}
	refresh(0)
	if written, orphaned := refresh(time.Hour); written != 3 || orphaned != nil {
		t.Errorf("a refresh wrote %d of 50 rows and left %q orphaned, want 3 and none", written, orphaned)
	}
	tenants = tenants[1:49]
	if _, orphaned := refresh(time.Minute); orphaned != nil {
		t.Errorf("%q are orphaned at once", orphaned)
	}
	if _, orphaned := refresh(time.Hour); fmt.Sprint(orphaned) != "[t00 t49]" {
		t.Errorf("got the orphans %q, want the two tenants that the job has lost", orphaned)
	}
}
