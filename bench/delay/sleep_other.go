//go:build !linux

package delay

import "time"

// sleeper uses Go's timers, which may add up to a millisecond.
type sleeper struct{}

func newSleeper() (*sleeper, error) { return &sleeper{}, nil }

func (*sleeper) sleep(d time.Duration) error {
	time.Sleep(d)
	return nil
}

func (*sleeper) close() {}
