package tenants

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/saga/schedule"
)

type forward struct{ Tenant string }

// An inbox, a queued command and a job of east each have one attempt, and send commands to other tenants.
func TestWorkersWaitForAnotherShard(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := t.Context()
	east := newDatabase(t)
	west := newDatabase(t)
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	t.Cleanup(func() { _ = broker.Close() })
	var s *daybook.Shards
	var mu sync.Mutex
	var done []string
	refused := map[string]int{}
	send := func(ctx context.Context, tenant, name string) error {
		_, err := s.Send(daybook.WithTenant(ctx, tenant), name, apptest.Place{Cents: 1}, bus.WithKey(name))
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			refused[name]++
		} else if !slices.Contains(done, name) {
			done = append(done, name)
		}
		return err
	}
	await := func(what string, condition func() bool) {
		t.Helper()
		livetest.Eventually(t, what, func() bool {
			mu.Lock()
			defer mu.Unlock()
			return condition()
		}, func() string { return fmt.Sprint(done, refused) })
	}
	var line restoreSwitch
	cfg := moveConfig(t)
	cfg.Commands.Attempts = 1
	cfg.Commands.RetryFor = time.Millisecond
	numbers := map[string]int{}
	s = daybook.NewShards(shardsPools{"east": east, "west": line.pool(t, west)}, cfg, func(app *daybook.App) {
		shardsOrders(app)
		daybook.Handle(app, "forward", func(ctx context.Context, id string, c forward) (bus.Reply, error) {
			return bus.Reply{}, send(ctx, c.Tenant, id)
		}, bus.WithoutKey())
		if app.Shard() != "east" {
			return
		}
		app.Schedule(schedule.Job{Name: "greet", Cron: "0 0 1 1 *", Missed: schedule.Once, Attempts: 1, RetryBase: 50 * time.Millisecond, Run: func(ctx context.Context, _ schedule.Firing) error {
			return send(ctx, "far", "job")
		}})
		app.Inbox(broker, inbox.Config{Name: "mail", Topic: "mail", Attempts: 1, RetryBase: 10 * time.Millisecond}, func(ctx context.Context, _ pgx.Tx, m inbox.Message) error {
			mu.Lock()
			if numbers[m.ID.String()] == 0 {
				numbers[m.Type]++
				numbers[m.ID.String()] = numbers[m.Type]
			}
			name := fmt.Sprint(m.Type, numbers[m.ID.String()])
			mu.Unlock()
			return send(ctx, m.Type, name)
		})
	})
	t.Cleanup(s.Close)
	livetest.Check(t, errors.Join(s.Migrate(ctx), s.Add(ctx, "near", "east"), s.Add(ctx, "far", "west"), s.Add(ctx, "paused", "east")))
	livetest.Start(t, func(ctx context.Context) error { return s.Run(ctx) })
	publish := mailSender(t, broker)
	livetest.Check(t, shardsPlace(ctx, s, "far", "0"))
	livetest.Exec(t, east, `UPDATE daybook.tenants SET state = 'leaving' WHERE name = 'paused'`)
	livetest.Until(t, east, "the job is defined", `SELECT count(*) = 1 FROM daybook.schedules`)

	line.set(nil)
	for _, tenant := range []string{"far", "far", "near"} {
		publish(tenant, tenant)
	}
	for _, tenant := range []string{"far", "paused", "near"} {
		_, err := s.Enqueue(daybook.WithTenant(ctx, "near"), "to-"+tenant, forward{tenant})
		livetest.Check(t, err)
	}
	jobs := scheduleadmin.Admin{DB: east}
	plan, err := jobs.Plan(ctx, scheduleadmin.Request{Verb: scheduleadmin.Start, Job: "greet"})
	livetest.Check(t, err)
	_, err = jobs.Apply(ctx, plan, "test", "now")
	livetest.Check(t, err)
	await("the work for east goes on, and the other is tried again", func() bool {
		return len(done) == 2 && min(refused["far1"], refused["to-far"], refused["to-paused"], refused["job"]) >= 3
	})
	const usedSQL = `
SELECT concat_ws(' ', (SELECT string_agg(state || ' ' || attempts, ',') FROM daybook.letters), (SELECT count(*) FROM daybook.failed_commands),
                 (SELECT sum(failures) FROM daybook.schedule_firings))`
	if got := livetest.QueryValue[string](t, east, usedSQL); got != "retrying 1 0 0" {
		t.Errorf("got the letters, failed commands and failures of the job %q, want one waiting message and no failures", got)
	}
	livetest.Exec(t, east, `UPDATE daybook.letters SET first_failed_at = first_failed_at - interval '1 hour'; UPDATE daybook.parked SET since = since - interval '1 hour'`)
	r, err := overview.Read(ctx, east, "")
	livetest.Check(t, err)
	if !slices.ContainsFunc(r.Problems, func(p overview.Problem) bool {
		return strings.Contains(p.Summary, "mail") && strings.Contains(p.Detail, `shard "west"`)
	}) {
		t.Errorf("no problem of the inbox names west: %+v", r.Problems)
	}

	line.set(west)
	livetest.Exec(t, east, `UPDATE daybook.tenants SET state = 'active' WHERE name = 'paused'`)
	await("all work is done", func() bool { return len(done) == 7 })
	if slices.Index(done, "far1") > slices.Index(done, "far2") {
		t.Errorf("got the order %q, want far1 before far2", done)
	}
}
