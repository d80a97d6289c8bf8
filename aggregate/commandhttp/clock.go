package commandhttp

import (
	"errors"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// filledTimes lists the times in a command that Endpoint.Fill has set, by their paths.
//
// A time that Fill takes from the clock differs in each repeat of a request, so it is left out when a reused key is
// compared. Every other field is compared. In particular, a caller's identity keeps the requests of two users apart.
type filledTimes struct {
	all       []string
	fromClock []string
}

// watchFill calls fill, which changes the command that c points to, and returns the times that it has set.
func watchFill[C any](c *C, fill func() error) (filledTimes, error) {
	before := roundtrip.Times(*c)
	began := time.Now()
	err := fill()
	ended := time.Now()
	var filled filledTimes
	for path, t := range roundtrip.Times(*c) {
		if t.Equal(before[path]) {
			continue
		}
		filled.all = append(filled.all, path)
		if isFromClock(t, began, ended) {
			filled.fromClock = append(filled.fromClock, path)
		}
	}
	return filled, err
}

// isFromClock reports whether t was computed from a reading of the clock between began and ended.
func isFromClock(t, began, ended time.Time) bool {
	if t != t.Round(0) { // only time.Now gives a monotonic reading
		return true
	}
	for _, unit := range []time.Duration{time.Microsecond, time.Millisecond, time.Second} {
		earliest := began.Truncate(unit)
		if t.Equal(t.Truncate(unit)) && !t.Before(earliest) && !t.After(ended.Round(unit)) {
			return true
		}
	}
	// A sum such as time.Now().UTC().Add(time.Hour) keeps the fraction of the second.
	earliest := began.Truncate(time.Microsecond)
	fraction := (time.Duration(t.Nanosecond()-earliest.Nanosecond()) + time.Second) % time.Second
	return t.Nanosecond()%int(time.Millisecond) != 0 && fraction <= ended.Round(0).Sub(earliest)
}

// send calls try with the option that leaves the times from the clock out of the comparison.
//
// If the key is reported as reused, send tries the other forms in which the same request may be stored. An earlier
// release left nothing out. A time from the request may have coincided with the clock at first. A reused key has no
// effect, so each form either finds the first outcome or fails in the same way.
func (f filledTimes) send(try func(mask bus.SendOption) error) (err error) {
	forms := [][]string{f.fromClock}
	if len(f.fromClock) > 0 {
		forms = append(forms, nil)
	}
	if len(f.all) > len(f.fromClock) {
		forms = append(forms, f.all)
	}
	for _, paths := range forms {
		err = try(withoutTimes(paths))
		if !errors.Is(err, eventstore.ErrReusedKey) {
			break
		}
	}
	return err
}

// withoutTimes returns the option that compares a command as if the times at paths were zero.
func withoutTimes(paths []string) bus.SendOption {
	if len(paths) == 0 {
		return func(*bus.Command) {}
	}
	zeros := map[string]time.Time{}
	for _, path := range paths {
		zeros[path] = time.Time{}
	}
	mask := func(payload any) any { return roundtrip.WithTimes(payload, zeros) }
	return func(c *bus.Command) { keydetail.SetMask(c, mask) }
}
