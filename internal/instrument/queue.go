package instrument

import "time"

// SettleDeadline marks a dispatch that only fences a command or looks up its outcome. It is not an attempt to run it.
func SettleDeadline() time.Time { return time.Unix(0, 0) }

// QueueFailure reports an asynchronous command that the dispatcher has ended as failed.
func (h *Hooks) QueueFailure(commandType string) {
	if h == nil {
		return
	}
	if o, ok := h.Observer.(interface{ ObserveQueueFailure(string) }); ok {
		o.ObserveQueueFailure(commandType)
	}
}
