package retrytest

import (
	"errors"
	"fmt"
	"math"

	"github.com/daybook-go/daybook/eventstore"
)

const (
	// PoisonOneIn is the number of messages per poison message.
	PoisonOneIn = 50
	// FlakyRate is the probability that an attempt at any other message fails.
	FlakyRate = 0.3
)

var (
	// ErrPoison is the error of a message that fails at every attempt.
	ErrPoison = errors.New("retrytest: poison")
	// ErrFlaky is the error of an attempt that may succeed when retried.
	ErrFlaky = errors.New("retrytest: flaky")
)

// Handle returns the result of an attempt at a message: nil, or an error that wraps [ErrPoison] or [ErrFlaky]. Messages
// are numbered from 0 and attempts from 1. Attempt numbers continue across a redrive.
func Handle(seed uint64, message, attempt int) error {
	if IsPoison(seed, message) {
		return fmt.Errorf("message %d, attempt %d: %w", message, attempt, ErrPoison)
	}
	if Random(seed, message, attempt) < FlakyRate {
		return fmt.Errorf("message %d, attempt %d: %w", message, attempt, ErrFlaky)
	}
	return nil
}

// IsPoison reports whether the message always fails.
func IsPoison(seed uint64, message int) bool {
	block := message / PoisonOneIn
	return message%PoisonOneIn == int(Random(seed^0x9d5c, block, 0)*PoisonOneIn)
}

// Outcome predicts the number of attempts at a message, up to limit, and whether the last one succeeds. If classified
// is set, a poison message is parked after its first attempt, as with [Classify].
func Outcome(seed uint64, message, limit int, classified bool) (attempts int, delivered bool) {
	for attempts = 1; ; attempts++ {
		err := Handle(seed, message, attempts)
		if err == nil {
			return attempts, true
		}
		if attempts >= limit || classified && Classify(err) == eventstore.Permanent {
			return attempts, false
		}
	}
}

// Classify treats [ErrPoison] as permanent and all other errors as transient.
func Classify(err error) eventstore.FailureKind {
	if errors.Is(err, ErrPoison) {
		return eventstore.Permanent
	}
	return eventstore.Transient
}

// Random returns a uniform number in [0, 1) that depends only on its arguments. Use it for the jitter of a
// [retry.Policy] to make runs comparable.
func Random(seed uint64, message, n int) float64 {
	h := mix(mix(mix(seed)^uint64(message)) ^ uint64(n))
	return float64(h>>11) / (1 << 53)
}

// mix is a multiply-xorshift hash.
func mix(h uint64) uint64 {
	h += math.MaxUint64 / 3 * 2
	for range 2 {
		h ^= h >> 32
		h *= 0xd6e8feb86659fd93
	}
	return h ^ h>>32
}
