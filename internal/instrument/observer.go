package instrument

import "github.com/daybook-go/daybook/eventstore"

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

func (t *tee) TelemetryHooks() *Hooks { return t.hooks }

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
