package scheduler

import (
	"context"
	"io"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/saga/schedule"
)

func TestJobErrorIsNoOutage(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var jobs []schedule.Job
	for name, err := range map[string]error{
		"eof": io.EOF, "net": &net.DNSError{Err: "no such host"}, "canceled": context.Canceled, "other": &pgconn.PgError{Code: "57P01"},
	} {
		jobs = append(jobs, schedule.Job{Name: name, Cron: "* * * * *", Missed: schedule.Once, Attempts: 1, Run: func(context.Context, schedule.Firing) error { return err }})
	}
	w.start(w.runner(w.config(), jobs...))
	w.waitForSchedules(len(jobs))
	w.clock.set(at(time.Minute))
	w.eventually("every job has failed", func() bool {
		return queryValue[int](w, "SELECT count(*) FROM daybook.schedule_firings WHERE state = 'failed'") == len(jobs)
	})
}
