package overview

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// A reading counts the instances of a saga that have ended within EndedWindow, and at most the latest MaxEnded.
const (
	EndedWindow = time.Hour
	MaxEnded    = 1000
)

// Ended counts the recently ended instances of a saga by outcome; see the Outcome constants of package admin.
type Ended struct {
	Completed int `json:"completed"`
	Refusal   int `json:"refusal"`
	Fault     int `json:"fault"`
	Cancelled int `json:"cancelled"`
	Unknown   int `json:"unknown"`
	// FaultSteps divides Fault by step, the most frequent first.
	FaultSteps []StepCount `json:"fault_steps,omitempty"`
	// Capped reports that the counts cover only the latest [MaxEnded] instances.
	Capped bool `json:"capped,omitempty"`
}

// StepCount is a number of instances that one step has ended.
type StepCount struct {
	Step  string `json:"step"`
	Count int    `json:"count"`
}

// Total returns the number of all counted instances.
func (e Ended) Total() int { return e.Completed + e.Refusal + e.Fault + e.Cancelled + e.Unknown }

func (e *Ended) add(stored string, n int) {
	switch outcome, step := flow.SplitOutcome(stored); outcome {
	case flow.OutcomeCompleted:
		e.Completed += n
	case flow.OutcomeRefusal:
		e.Refusal += n
	case flow.OutcomeFault:
		e.Fault += n
		e.FaultSteps = append(e.FaultSteps, StepCount{step, n})
	case flow.OutcomeCancelled:
		e.Cancelled += n
	default:
		e.Unknown += n
	}
	e.Capped = e.Total() >= MaxEnded
}

// readEnded fills Saga.Ended of all sagas with one statement.
func (r *reader) readEnded(ctx context.Context) error {
	if len(r.Sagas) == 0 {
		return nil
	}
	names := make([]string, len(r.Sagas))
	for i, s := range r.Sagas {
		names[i] = s.Saga
	}
	var saga, outcome string
	var n int
	_, err := pgx.ForEachRow(r.query(ctx, endedSQL, names, r.At.Add(-EndedWindow), MaxEnded), []any{&saga, &outcome, &n}, func() error {
		r.Sagas[slices.Index(names, saga)].Ended.add(outcome, n)
		return nil
	})
	for _, s := range r.Sagas { // the reading's transaction discourages sorts
		slices.SortFunc(s.Ended.FaultSteps, func(a, b StepCount) int { return cmp.Or(b.Count-a.Count, cmp.Compare(a.Step, b.Step)) })
	}
	return err
}

const endedSQL = `
SELECT n.saga, e.outcome, e.instances FROM unnest($1::text[]) n(saga), LATERAL (
  SELECT l.outcome, count(*) AS instances FROM (
    SELECT ` + flow.OutcomeSQL + ` AS outcome FROM {schema}.sagas s
     WHERE s.saga = n.saga AND s.ended_at >= $2 ORDER BY s.ended_at DESC LIMIT $3) l
   GROUP BY l.outcome) e`

// addEndedInstances adds to the problem of some symptoms how many instances their faults have ended, and how to list them.
// It describes the first step that has ended any.
func (r *Reading) addEndedInstances(p *Problem, group []symptom) {
	for _, s := range group {
		i := slices.IndexFunc(r.Sagas, func(saga Saga) bool { return saga.Saga == s.Name })
		if s.Kind != report.StepWork || i < 0 {
			continue
		}
		ended := r.Sagas[i].Ended
		j := slices.IndexFunc(ended.FaultSteps, func(f StepCount) bool { return f.Step == s.Step })
		if j < 0 {
			continue
		}
		all := "the " + count(ended.Total(), "instance") + " that finished in the last hour"
		if ended.Capped {
			all = "the last " + count(ended.Total(), "instance")
		}
		p.Summary += fmt.Sprintf(" A fault in step %s ended %d of %s.", s.Step, ended.FaultSteps[j].Count, all)
		p.endedSaga = s.Name
		list := suggest("daybook saga list %s --outcome fault --since %s", s.Name, Span(EndedWindow))
		p.Remedy += OnShard(r.Shard, " List the compensated instances with "+list+".")
		return
	}
}
