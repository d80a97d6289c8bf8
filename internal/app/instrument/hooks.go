package instrument

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// Hooks is the telemetry of one App. A nil *Hooks does nothing and allocates nothing. Every field may be nil.
type Hooks struct {
	Observer eventstore.Observer
	Tracer   Tracer
	// ObserveQueueFailure receives the reports of [Hooks.QueueFailure].
	ObserveQueueFailure func(commandType string)
	// Clock is the clock of the App's events.
	Clock func() time.Time
}

// Of returns the hooks of an observer that comes from [Hooks.Beside], or nil.
func Of(o eventstore.Observer) *Hooks {
	if t, ok := o.(*tee); ok {
		return t.hooks
	}
	return nil
}

// Env is the environment that an App gives to its workers. It travels in their context, because the Run methods of
// components take nothing else. [ForBus] also sets it for a request.
type Env struct {
	// Hooks is nil if the App has no telemetry.
	Hooks *Hooks
	// Pool is the workers' *service.Pool. This package cannot name that type, because domains must not import pgx.
	Pool any
	// Roles are the roles of the App, for the report of the process.
	Roles []string
}

type envKey struct{}

// WithEnv returns a context that carries env.
func WithEnv(ctx context.Context, env Env) context.Context {
	return context.WithValue(ctx, envKey{}, env)
}

// EnvFrom returns the environment of ctx, and reports whether it has one.
func EnvFrom(ctx context.Context) (Env, bool) {
	env, ok := ctx.Value(envKey{}).(Env)
	return env, ok
}

// From returns the hooks of a worker's context, or nil.
func From(ctx context.Context) *Hooks {
	env, _ := EnvFrom(ctx)
	return env.Hooks
}

// SettleDeadline returns the deadline that marks a dispatch which only fences a command or looks up its outcome.
// Telemetry does not count such a dispatch as an attempt.
func SettleDeadline() time.Time { return time.Unix(0, 0) }

// QueueFailure reports that a queued command has failed and will not be retried.
func (h *Hooks) QueueFailure(commandType string) {
	if h != nil && h.ObserveQueueFailure != nil {
		h.ObserveQueueFailure(commandType)
	}
}

// Beside returns an observer that reports both to h and to the application's own observer, which may be nil. [Of]
// returns h for the result.
func (h *Hooks) Beside(own eventstore.Observer) eventstore.Observer {
	if h == nil {
		return own
	}
	return &tee{h, orNop(own), orNop(h.Observer)}
}

func orNop(o eventstore.Observer) eventstore.Observer {
	if o == nil {
		return eventstore.NopObserver{}
	}
	return o
}

type observer = eventstore.Observer

// tee reports to two observers.
type tee struct {
	hooks        *Hooks
	own, metrics observer
}

// both passes an observation to the same method of both observers.
func both[O any](t *tee, observe func(observer, O), o O) {
	observe(t.own, o)
	observe(t.metrics, o)
}

func (t *tee) ObserveAppend(o eventstore.AppendObservation)     { both(t, observer.ObserveAppend, o) }
func (t *tee) ObserveBatch(o eventstore.BatchObservation)       { both(t, observer.ObserveBatch, o) }
func (t *tee) ObserveFailure(o eventstore.FailureObservation)   { both(t, observer.ObserveFailure, o) }
func (t *tee) ObserveParked(o eventstore.ParkedObservation)     { both(t, observer.ObserveParked, o) }
func (t *tee) ObserveWait(o eventstore.WaitObservation)         { both(t, observer.ObserveWait, o) }
func (t *tee) ObservePublish(o eventstore.PublishObservation)   { both(t, observer.ObservePublish, o) }
func (t *tee) ObserveLoad(o eventstore.LoadObservation)         { both(t, observer.ObserveLoad, o) }
func (t *tee) ObserveCommand(o eventstore.CommandObservation)   { both(t, observer.ObserveCommand, o) }
func (t *tee) ObserveSnapshot(o eventstore.SnapshotObservation) { both(t, observer.ObserveSnapshot, o) }
func (t *tee) ObserveAdmission(o eventstore.AdmissionObservation) {
	both(t, observer.ObserveAdmission, o)
}
