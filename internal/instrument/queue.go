package instrument

import "time"

// SettleDeadline returns the deadline that marks a dispatch which only fences a command or looks up its outcome.
// Telemetry does not count such a dispatch as an attempt.
func SettleDeadline() time.Time { return time.Unix(0, 0) }

// QueueFailure reports that an asynchronous command has failed and will not be retried.
func (h *Hooks) QueueFailure(commandType string) {
	if h == nil {
		return
	}
	if o, ok := h.Observer.(interface{ ObserveQueueFailure(string) }); ok {
		o.ObserveQueueFailure(commandType)
	}
}
