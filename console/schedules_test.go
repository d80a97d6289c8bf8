package console_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestOperatorRunsPausesAndRemovesSchedules(t *testing.T) {
	t.Parallel()
	app, pool := emptyApp(t)
	livetest.Exec(t, pool, `
		INSERT INTO daybook.schedules (job, tenant, expression, zone, missed, overlap, too_late, next_slot, seen_at)
		VALUES ('report', '<b>', '0 0 * * *', 'UTC', 'once', 'forbid', '0', now() + interval '1 day', now()),
		       ('sweep', '', '0 0 * * *', 'UTC', 'once', 'forbid', '0', now() - interval '2 days', now() - interval '3 days');
		INSERT INTO daybook.schedule_firings (job, tenant, slot, state, attempt, error, ended_at) VALUES ('report', '<b>', '2026-01-01Z', 'failed', 5, 'full', now())`)
	const report = "schedule?job=report&tenant=%3Cb%3E"
	v := visit(t, app, viewer)
	v.get("schedules").want(200).lacks("schedule-run", "schedule-pause", "schedule-remove")
	v.get(report).want(200).lacks("schedule-run", "schedule-pause")
	v.get("schedule-pause?job=report").want(403)

	b := visit(t, app, operator)
	again := b.get("schedules").want(200, "Run again", "Remove").linkTo("schedule-run?job=report&amp;slot")
	b.act(again, "the disk has space").want(200, "The failed run for 2026-01-01T00:00:00Z starts again", "waiting", "ada", "the disk has space").lacks("<b>", "Run again")
	b.get(again).want(409, "only a failed run can be repeated")

	stale := b.get("schedule-pause?job=report&tenant=%3Cb%3E").want(200, "No further run starts").form("late")
	b.get(report).want(200, `href="schedule-pause?job=report">Pause for all tenants`)
	b.act("schedule-pause?job=report", "wrong rates").want(200, "Paused", "wrong rates", "Resume")
	b.send("POST", "schedule-pause?job=report&tenant=%3Cb%3E", stale).want(409, "The state has changed")
	b.get(report).want(200, "by ada, for all tenants: wrong rates", "Resume for all tenants")
	b.get("").want(200, "Schedule report was paused")
	b.act("schedule-resume?job=report", "corrected").want(200, "The pause ends").lacks("schedule-resume")

	b.get("schedule-remove?job=report").want(409, "still defines it")
	b.get("schedule-run?job=sweep").want(409, "no running process defines the job")
	b.get("schedule-run?job=swep").want(404, "known jobs: sweep")
	b.get("schedule-run?job=report&slot=yesterday").want(400, "Use a time")
	b.get("schedule-run").want(400, "No job is given")
	b.act("schedule-remove?job=sweep", "obsolete").want(200, "The schedule is deleted").lacks("job=sweep")
	b.get("activity").want(200, "remove job sweep obsolete", "pause job report wrong rates").lacks("<b>")
}
