package overview

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/saga/admin"
)

func TestMissingWorkersHaveOneLineWithTheirCause(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	process := func(state, role string, age time.Duration) report.Process {
		return report.Process{State: state, Roles: []string{role}, Started: now.Add(-age), Seen: now}
	}
	for name, c := range map[string]struct {
		process report.Process
		want    string
	}{
		"left out":      {process(report.Alive, "workers", time.Hour), "No running process registers projection orders v1 and saga checkout, which have"},
		"only the API":  {process(report.Alive, "api", time.Hour), "Start the application's workers"},
		"just starting": {process(report.Alive, "workers", time.Second), "Start the application's workers"},
		"locked out":    {process(report.Lost, "workers", time.Hour), "its role's password"},
	} {
		r := Reading{At: now, Processes: []report.Process{c.process}, Sagas: []Saga{{Count: admin.Count{Saga: "checkout", Timers: 1}}}}
		for _, consumer := range []string{"orders", "saga-checkout", registry.SagaReplies("checkout")} {
			r.Consumers = append(r.Consumers, Consumer{
				Name: consumer, Version: 1, Kind: registry.Saga, State: NoWorker, NoWorkerFor: time.Hour, Lag: Backlog{Count: 1, Age: time.Hour},
			})
		}
		r.Consumers[0].Kind = registry.Projection
		r.diagnose()
		if p := r.Problems[0]; len(r.Problems) != 1 || len(p.Explains) != 2 || !strings.Contains(p.Summary+p.Remedy, c.want) {
			t.Errorf("%s: got %+v, want one problem with %q that explains the lag and the timer", name, r.Problems, c.want)
		}
		r.Shard = "east"
		listed := Merge(r).ProblemsForScripts()
		isLag := func(p Problem) bool {
			return p.Kind == Lagging && p.Subject.Consumer == "orders" && p.Subject.Shard == "east" && p.ExplainedBy == WorkerMissing
		}
		if listed[0].Kind != WorkerMissing || !slices.ContainsFunc(listed, isLag) {
			t.Errorf("%s: scripts get %+v, want the cause, and then the lag", name, listed)
		}
	}
}
