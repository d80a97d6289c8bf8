package overview

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// failingWork is a saga step, timer, job or erasure that has failed repeatedly and is still being retried.
type failingWork struct {
	subject             Subject
	title, text, remedy string // text is the latest error
	attempts, others    int    // attempts is 0 if unknown; others counts the saga's further instances
	since               time.Time
}

// readFailingSteps finds the step of a saga that has been failing longest. The dispatcher's retries are not included.
func (r *reader) readFailingSteps(ctx context.Context, s *Saga) error {
	if s.Running+s.Compensating == 0 {
		return nil
	}
	var oldest failingWork
	var key string
	var stored []byte
	var instances int
	_, err := pgx.ForEachRow(r.query(ctx, r.withoutPaused(failingStepsSQL), s.Saga, maxSkipped), []any{&key, &stored}, func() error {
		for _, step := range stepsOf(stored) {
			f := step.Failure(r.At)
			if f.Attempts < 2 || r.age(f.Since) < retryGrace {
				continue
			}
			if instances++; instances == 1 || f.Since.Before(oldest.since) {
				title := "Step "
				if f.Undo {
					title = "The undo of step "
				}
				oldest = failingWork{
					subject: Subject{Saga: s.Saga, Key: key}, text: step.Text, attempts: f.Attempts, since: f.Since,
					title: fmt.Sprintf("%s%s of saga %s %s", title, step.Name, s.Saga, safetext.Shorten(key, 80)), remedy: explainSaga(s.Saga, key),
				}
			}
			break
		}
		return nil
	})
	if oldest.others = instances - 1; instances > 0 {
		r.failing = append(r.failing, oldest)
	}
	return err
}

func explainSaga(saga, key string) string {
	return "See the cause and the fix with " + suggest("daybook saga why %s %s", saga, key) + "."
}

const failingStepsSQL = `
SELECT key, progress FROM (SELECT * FROM {schema}.sagas WHERE saga = $1 AND retries_since IS NOT NULL AND {served} ORDER BY retries_since LIMIT $2) s
 WHERE stuck = '' AND paused_at IS NULL`

// readFailing finds a failing timer of each saga, the failing jobs, and the projections whose OnForget fails.
func (r *reader) readFailing(ctx context.Context) error {
	var w failingWork
	var kind, owner, name string
	_, err := pgx.ForEachRow(r.query(ctx, r.withoutPaused(failingSQL), maxListed, maxSkipped), bulk.Into(&kind, &owner, &name, &w.attempts, &w.text, &w.since), func() error {
		switch kind {
		case "timer":
			saga := strings.TrimPrefix(owner, "saga:")
			key, timer := splitTimerName(name)
			w.subject, w.remedy = Subject{Saga: saga, Key: key}, explainSaga(saga, key)
			w.title = fmt.Sprintf("Timer %s of saga %s %s", timer, saga, safetext.Shorten(key, 80))
		case "job":
			w.subject = Subject{Job: owner}
			w.title = "Job " + owner
			w.remedy = "Fix the job, or restore the service that it calls." + ifJobRemoved(owner)
		default:
			w.subject, w.title = Subject{}, "The erasure callback OnForget of projection "+owner
			w.remedy = "See the error with `daybook erasure list`, and deploy a fix."
		}
		if r.age(w.since) >= retryGrace {
			r.failing = append(r.failing, w)
		}
		return nil
	})
	return err
}

var failingSQL = `
SELECT 'timer', q.queue, t.name, t.attempts, left(t.error, 1000), t.due_at FROM (SELECT 'saga:' || saga AS queue FROM {schema}.saga_names) q, LATERAL (
  SELECT * FROM (` + timers.RetryingSQL("q.queue") + ` ORDER BY visible_at LIMIT $2) t
   WHERE attempts > 1 AND {served} ORDER BY due_at LIMIT 1) t
UNION ALL
(SELECT DISTINCT ON (job) 'job', job, '', failures, left(error, 1000), coalesce(started_at, slot)
   FROM (` + scheduleadmin.OpenRunsSQL + `) f
  WHERE failures > 1 AND (state = 'retrying' OR failures > 2) AND {served} ORDER BY job LIMIT $1)
UNION ALL
SELECT 'erasure', m.consumer, '', 0, left(max(m.error), 1000), min(e.requested_at)
  FROM (` + versions.PendingErasuresSQL + ` ORDER BY number LIMIT $1) e,
       LATERAL (` + versions.ErasureErrorsSQL("e.subject") + `) m
 GROUP BY m.consumer`

func (r *Reading) checkFailing() {
	for _, w := range r.failing {
		about := Problem{Subject: w.subject, Detail: w.text, Age: r.age(w.since)}
		summary := fmt.Sprintf("%s has been failing for %s", w.title, Span(about.Age))
		if w.attempts > 0 {
			summary += fmt.Sprintf(" (%s)", count(w.attempts, "attempt"))
		}
		if w.others > 0 {
			about.Subject.Key, summary = "", summary+", like at least "+count(w.others, "other instance")
		}
		r.report(about, Warning, Retrying, summary+".", w.remedy)
	}
}
