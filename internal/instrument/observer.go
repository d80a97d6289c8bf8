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

type tee struct {
	hooks        *Hooks
	own, metrics eventstore.Observer
}

func (t *tee) TelemetryHooks() *Hooks { return t.hooks }

func (t *tee) ObserveAppend(o eventstore.AppendObservation) {
	t.own.ObserveAppend(o)
	t.metrics.ObserveAppend(o)
}

func (t *tee) ObserveBatch(o eventstore.BatchObservation) {
	t.own.ObserveBatch(o)
	t.metrics.ObserveBatch(o)
}

func (t *tee) ObserveFailure(o eventstore.FailureObservation) {
	t.own.ObserveFailure(o)
	t.metrics.ObserveFailure(o)
}

func (t *tee) ObserveParked(o eventstore.ParkedObservation) {
	t.own.ObserveParked(o)
	t.metrics.ObserveParked(o)
}

func (t *tee) ObserveWait(o eventstore.WaitObservation) {
	t.own.ObserveWait(o)
	t.metrics.ObserveWait(o)
}

func (t *tee) ObservePublish(o eventstore.PublishObservation) {
	t.own.ObservePublish(o)
	t.metrics.ObservePublish(o)
}

func (t *tee) ObserveLoad(o eventstore.LoadObservation) {
	t.own.ObserveLoad(o)
	t.metrics.ObserveLoad(o)
}

func (t *tee) ObserveCommand(o eventstore.CommandObservation) {
	t.own.ObserveCommand(o)
	t.metrics.ObserveCommand(o)
}

func (t *tee) ObserveSnapshot(o eventstore.SnapshotObservation) {
	t.own.ObserveSnapshot(o)
	t.metrics.ObserveSnapshot(o)
}

func (t *tee) ObserveAdmission(o eventstore.AdmissionObservation) {
	t.own.ObserveAdmission(o)
	t.metrics.ObserveAdmission(o)
}
