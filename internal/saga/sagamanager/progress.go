package sagamanager

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/runtime"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// ReadProgress implements daybook.ReadSaga. It reads the latest run of ref, whose key is in its stored form.
func ReadProgress[S any](ctx context.Context, m *Manager, ref flow.Ref) (saga.Progress[S], error) {
	s, err := m.sagaNamed(ref.Saga)
	if err != nil {
		return saga.Progress[S]{}, err
	}
	read, err := s.Read(ctx, m.pool, ref.Key)
	if err != nil {
		return saga.Progress[S]{}, err
	}
	p, err := progressOf[S](read)
	if err == nil && !p.Stuck && read.Slow {
		if p.Stuck, err = m.isStuck(ctx, s, read.Instance.Ref); err != nil {
			return saga.Progress[S]{}, err
		}
	}
	return p, err
}

func (m *Manager) sagaNamed(name string) (*runtime.Saga, error) {
	n := slices.IndexFunc(m.sagas, func(s *runtime.Saga) bool { return s.Store.Saga == name })
	if n < 0 {
		return nil, fmt.Errorf("saga: the manager does not run %q", name)
	}
	return m.sagas[n], nil
}

// progressOf describes a run. Its Stuck lacks what only [Manager.isStuck] can tell.
func progressOf[S any](read runtime.Reading) (saga.Progress[S], error) {
	i := read.Instance
	state, ok := i.Data.(S)
	if !ok {
		return saga.Progress[S]{}, fmt.Errorf("the instance runs version %d, whose state has the type %T and not %v: "+
			"pass that type, or an interface that the states of all versions implement", i.Version, i.Data, reflect.TypeFor[S]())
	}
	p := saga.Progress[S]{
		State: state, Status: saga.Status(i.State), Stuck: i.Stuck.Reason != "" || read.Parked, Delayed: read.Delayed,
		Run: i.Run, Version: i.Version, StartedAt: i.StartedAt.UTC(), EndedAt: read.EndedAt.UTC(),
	}
	p.Cause, p.Steps = read.Machine.(describer).Describe(i, read.Timers)
	if read.Machine.Kind() == "process" {
		p.CancelPending = i.Extra[flow.CancelExtra] != ""
		p.CancelRefused = i.Step(flow.CancelRefusedStep) != nil
	} else {
		p.Timers = read.Timers
	}
	return p, nil
}

// describer is a machine of package saga.
type describer interface {
	Describe(i *flow.Instance, timers map[string]time.Time) (saga.Cause, []saga.StepProgress)
}

// isStuck applies the rules of the operators' tools to a run that no manager has marked as stuck.
func (m *Manager) isStuck(ctx context.Context, s *runtime.Saga, ref flow.Ref) (bool, error) {
	options := []admin.ExplainOption{admin.InSchema(s.Store.Schema), admin.OfRun(ref.Run)}
	simulated := s.Store.Now()
	if simulated != nil {
		options = append(options, admin.At(*simulated))
	}
	e, err := admin.Explain(tenancy.Replace(ctx, ""), m.pool, ref.Saga, ref.Key, options...)
	return slices.ContainsFunc(e.Problems, func(p admin.Problem) bool {
		// Leases follow real time, so a test's clock cannot tell whether a process has stalled.
		return flow.MakesStuck(p.Reason) && (simulated == nil || !flow.IsStall(p.Reason))
	}), err
}
