package provider

import (
	"encoding/binary"
	"hash/fnv"
	"time"
)

// The test cards that make a charge fail.
const (
	CardDeclined = "declined"
	CardSilent   = "silent"
)

// script describes how the provider treats a charge.
type script struct {
	outcome  string
	timesOut bool // the first request for the key gets status 504; with CardSilent, every request does

	copies         int           // number of times the webhook is delivered
	beforeResponse bool          // the webhook is delivered before the HTTP response
	delay          time.Duration // time until Run delivers the webhook
}

// The outcomes of charges.
const (
	taken    = "taken"
	declined = "declined"
	busy     = "busy" // not attempted; a retry succeeds
	lost     = "lost" // every request times out, and the card is not charged
	void     = "void" // the refund arrived before the charge
)

// scriptFor chooses a script by the card and by the order's percentile. isRetry is true if the order has an earlier
// charge.
func scriptFor(c Charge, seed int64, isRetry bool) script {
	roll := percentile(c.Order, seed)
	switch {
	case c.Card == CardDeclined:
		return script{outcome: declined}
	case c.Card == CardSilent && roll%2 == 0:
		return script{outcome: lost, timesOut: true}
	case c.Card == CardSilent:
		return script{outcome: taken, timesOut: true} // the webhook comes after the refund
	case roll < 10 && !isRetry:
		return script{outcome: busy}
	case roll < 25:
		return script{outcome: taken, copies: 2}
	case roll < 40:
		return script{outcome: taken, copies: 1, beforeResponse: true, delay: time.Second} // the delay keeps Run from sending it too
	case roll < 50:
		return script{outcome: taken, copies: 1, delay: 300 * time.Millisecond}
	case roll < 52:
		return script{outcome: taken, copies: 1, timesOut: true}
	}
	return script{outcome: taken, copies: 1}
}

// percentile hashes an order ID and a seed to a number from 0 to 99.
func percentile(order string, seed int64) uint64 {
	h := fnv.New64a()
	_ = binary.Write(h, binary.BigEndian, seed) // writing to a hash cannot fail
	_, _ = h.Write([]byte(order))
	sum := h.Sum64()
	return (sum ^ sum>>32) % 100
}
