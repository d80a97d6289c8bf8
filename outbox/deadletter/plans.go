package deadletter

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

// Plan is a redrive and its progress at the time it was read.
type Plan struct {
	ID       uuid.UUID `json:"id"`
	Consumer string    `json:"consumer"`
	Version  int       `json:"version"`
	// State is "running", "done", "stopped" (after MaxFailures failures) or "cancelled".
	State string `json:"state"`
	Actor string `json:"actor"`
	// Reason is the operator's reason. Selection is the text of the [Selection].
	Reason    string `json:"reason,omitempty"`
	Selection string `json:"selection"`
	// Rate, Canary and MaxFailures come from [Options], except that a MaxFailures of 0 means no limit here.
	Rate        float64 `json:"rate"`
	Canary      int     `json:"canary"`
	MaxFailures int     `json:"max_failures"`
	// Items is the number of dead letters in the plan. Succeeded and Failed count the finished ones. Skipped counts
	// those that were closed or deleted before the plan reached them. Trying counts those that failed transiently and
	// are being retried. These retries continue after the plan is stopped or cancelled, and their results are still
	// counted.
	Items     int       `json:"items"`
	Succeeded int       `json:"succeeded"`
	Failed    int       `json:"failed"`
	Skipped   int       `json:"skipped"`
	Trying    int       `json:"trying"`
	CreatedAt time.Time `json:"created_at"`
	EndedAt   time.Time `json:"ended_at,omitzero"`
	// ETA is the estimated remaining time, such as "180 s" or "3 h", or the reason why the plan is waiting. It is empty
	// once the plan is settled.
	ETA string `json:"eta,omitempty"`
	// Failures are the first ten dead letters that failed again. [Letters.Plans] omits them.
	Failures []Failure `json:"failures,omitempty"`
}

// Failure is a dead letter that failed again during a redrive.
type Failure struct {
	Letter   uuid.UUID `json:"letter"`
	Sequence string    `json:"sequence"`
	Error    string    `json:"error"` // the text of the last failure
}

// Left returns the number of dead letters that the plan has not started. A plan that has ended never starts them.
func (p Plan) Left() int { return max(p.Items-p.Succeeded-p.Failed-p.Skipped-p.Trying, 0) }

// Running reports whether the plan has not ended.
func (p Plan) Running() bool { return p.State == "running" }

// Settled reports whether the plan's counts are final: it has ended, and none of its dead letters is being retried.
func (p Plan) Settled() bool { return !p.Running() && p.Trying == 0 }

// Plan returns a plan with its current progress, or [ErrNotFound].
func (l *Letters) Plan(ctx context.Context, id uuid.UUID) (Plan, error) {
	return read(ctx, l, "plan", func(tx pgx.Tx) (Plan, error) { return l.readPlan(ctx, tx, id) })
}

func (l *Letters) readPlan(ctx context.Context, tx pgx.Tx, id uuid.UUID) (Plan, error) {
	p, err := scanPlan(tx.QueryRow(ctx, l.sql(planSelect+` WHERE r.redrive = $1`), id))
	if errors.Is(err, pgx.ErrNoRows) {
		return p, notFound("plan", id)
	} else if err != nil || p.Failed == 0 {
		return p, err
	}
	rows, _ := tx.Query(ctx, l.sql(failuresSQL), id)
	p.Failures, err = pgx.CollectRows(rows, pgx.RowToStructByPos[Failure])
	return p, err
}

// Plans returns the latest 100 plans of a consumer, newest first. An empty name selects all consumers. If running is
// true, it returns only running plans.
func (l *Letters) Plans(ctx context.Context, consumer string, running bool) ([]Plan, error) {
	return read(ctx, l, "plans", func(tx pgx.Tx) ([]Plan, error) {
		rows, _ := tx.Query(ctx, l.sql(planSelect+`
 WHERE ($1 = '' OR r.consumer = $1) AND ($2 = false OR r.state = 'running') ORDER BY r.created_at DESC, r.redrive LIMIT 100`), consumer, running)
		return pgx.CollectRows(rows, func(row pgx.CollectableRow) (Plan, error) { return scanPlan(row) })
	})
}

// planSelect derives the result of a started item from the state of its dead letter. The item's row can be stale:
// retries continue after the plan has ended, and a worker that takes over does not update the items of an ended plan.
var planSelect = `
SELECT r.redrive, r.consumer, r.version, r.state, r.actor, r.reason, r.selection, r.rate, r.canary, r.most, r.items,
       r.succeeded + b.succeeded, r.failed + b.failed,
       (SELECT count(*) FROM {schema}.redrive_items i WHERE i.redrive = r.redrive AND i.state = 'skipped')::int + b.others, b.trying,
       r.created_at, r.ended_at, clock_timestamp(), s.segments, s.leased
  FROM {schema}.redrives r, LATERAL (` + registry.SummarySQL("r.consumer", "r.version") + `) s, LATERAL (
    SELECT (count(*) FILTER (WHERE l.state = 'retrying'))::int AS trying, (count(*) FILTER (WHERE l.state = 'applied'))::int AS succeeded,
           (count(*) FILTER (WHERE l.state = 'parked'))::int AS failed,
           (count(*) FILTER (WHERE l.state IS NULL OR l.state NOT IN ('retrying', 'applied', 'parked')))::int AS others
      FROM {schema}.redrive_items i LEFT JOIN {schema}.letters l ON l.letter = i.letter WHERE i.redrive = r.redrive AND i.state = 'running') b`

const failuresSQL = `
SELECT i.letter, i.sequence, coalesce(l.errors[1], '') FROM {schema}.redrive_items i LEFT JOIN {schema}.letters l ON l.letter = i.letter
 WHERE i.redrive = $1 AND (i.state = 'failed' OR i.state = 'running' AND l.state = 'parked') ORDER BY i.item LIMIT 10`

func scanPlan(row pgx.Row) (Plan, error) {
	var p Plan
	var now time.Time
	var segments, owned int
	err := row.Scan(bulk.Into(&p.ID, &p.Consumer, &p.Version, &p.State, &p.Actor, &p.Reason, &p.Selection, &p.Rate, &p.Canary, &p.MaxFailures,
		&p.Items, &p.Succeeded, &p.Failed, &p.Skipped, &p.Trying, &p.CreatedAt, &p.EndedAt, &now, &segments, &owned)...)
	if !p.Settled() {
		p.ETA = p.eta(now, segments, owned)
	}
	return p, err
}

// eta estimates the remaining time from the plan's throughput so far, or from its rate if no item has finished.
func (p Plan) eta(now time.Time, segments, owned int) string {
	left := p.Trying
	if p.Running() {
		left += p.Left()
	}
	switch {
	case left == 0:
		return "0 s"
	case segments == 0:
		return bulk.NotInstalledETA(p.Consumer, p.Version)
	case owned == 0:
		return bulk.NoWorkerETA(p.Consumer, p.Version)
	case left == p.Trying:
		return "until the current retries end"
	}
	done, spent := p.Succeeded+p.Failed+p.Skipped, now.Sub(p.CreatedAt).Seconds()
	perSecond := p.Rate
	if done > 0 && spent > 0 {
		perSecond = float64(done) / spent
	}
	if perSecond == 0 {
		return "not known yet"
	}
	return retry.Drain(int64(left), perSecond, 0).String()
}
