package eventstore

// FailureKind determines how a consumer reacts when it fails to process a message.
type FailureKind int

const (
	// Transient means that a retry may succeed. The message's partition key is blocked and retried after a delay, while
	// other keys continue. After the last attempt the key is parked. A [Classifier] should return Transient for errors
	// that it does not recognize.
	Transient FailureKind = iota
	// Permanent means that retries cannot succeed until the message or the code is fixed. The partition key is parked
	// immediately.
	Permanent
	// Environment means that a dependency of all messages is unavailable. The whole consumer waits without counting
	// attempts, and probes the dependency with one message at a time.
	Environment
)

// String returns the stored name of the kind.
func (k FailureKind) String() string {
	switch k {
	case Transient:
		return "transient"
	case Permanent:
		return "permanent"
	case Environment:
		return "environment"
	}
	return "unknown"
}

// Classifier returns the kind of an error from a handler or a broker. It receives the error unchanged, and never nil.
// It must be safe for concurrent use. Connection errors of Daybook's own database are handled earlier and never reach
// it.
type Classifier func(error) FailureKind
