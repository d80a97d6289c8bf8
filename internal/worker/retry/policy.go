package retry

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"
)

const (
	defaultAttempts = 5
	defaultBase     = time.Second
	defaultCap      = 60 * time.Second
)

// Policy sets how often a message is attempted and the delays between attempts. The zero value is valid.
type Policy struct {
	// Attempts is the number of attempts, including the first, before a message is parked. Default 5.
	Attempts int
	// Base is the upper bound of the first delay. The bound doubles after each attempt. Default 1 s.
	Base time.Duration
	// Cap is the upper bound of every delay. Default 60 s.
	Cap time.Duration
}

// WithDefaults returns p with defaults in its unset fields.
func (p Policy) WithDefaults() Policy {
	p.Attempts = cmp.Or(p.Attempts, defaultAttempts)
	p.Base = cmp.Or(p.Base, defaultBase)
	p.Cap = cmp.Or(p.Cap, defaultCap)
	return p
}

// Validate returns all errors in p, joined. An invalid policy guarantees only that its delays are not negative.
func (p Policy) Validate() error { return p.ValidateAs("Policy.") }

// ValidateAs is like Validate, but puts prefix before the names of the fields.
func (p Policy) ValidateAs(prefix string) error {
	var errs []error
	addf := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("%s%s", prefix, fmt.Sprintf(format, args...)))
	}
	if p.Attempts < 0 {
		addf("Attempts: %d: must be at least 1, or 0 for %d", p.Attempts, defaultAttempts)
	}
	if p.Base < 0 {
		addf("Base: %v: must be above 0, or 0 for %v", p.Base, defaultBase)
	}
	if p.Cap < 0 {
		addf("Cap: %v: must be above 0, or 0 for %v", p.Cap, defaultCap)
	}
	if effective := p.WithDefaults(); effective.Base > 0 && effective.Cap > 0 && effective.Cap < effective.Base {
		addf("Cap: %v is below %sBase, %v: set Cap to at least Base, or Base to at most Cap", effective.Cap, prefix, effective.Base)
	}
	return errors.Join(errs...)
}

// Exhausted reports whether a message with this many failed attempts must be parked.
func (p Policy) Exhausted(failed int) bool { return failed >= p.WithDefaults().Attempts }

// Delay returns the delay after the given number of failed attempts, or 0 if none failed. It is uniform in [0, min(Cap,
// Base·2^(failed-1))), so that messages that failed together are not retried together. random returns numbers in [0,
// 1); nil means [math/rand/v2.Float64].
func (p Policy) Delay(failed int, random func() float64) time.Duration {
	return jitter(p.WithDefaults().maxDelay(failed), random)
}

// maxDelay returns the upper bound of one delay. p must have its defaults set.
func (p Policy) maxDelay(failed int) time.Duration {
	if failed < 1 || p.Base <= 0 || p.Cap <= 0 {
		return 0
	}
	bound := min(p.Base, p.Cap)
	for range failed - 1 { // at most 63 times
		if bound > p.Cap/2 {
			return p.Cap
		}
		bound *= 2
	}
	return bound
}

// jitter returns a random delay in [0, bound).
func jitter(bound time.Duration, random func() float64) time.Duration {
	if bound <= 0 {
		return 0
	}
	if random == nil {
		random = rand.Float64
	}
	r := random()
	if !(r > 0) { // also true for NaN
		return 0
	}
	if r >= 1 { // the product could overflow
		return bound - 1
	}
	return time.Duration(r * float64(bound))
}
