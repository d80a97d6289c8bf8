package names

import (
	"context"
)

// Dropped returns the stored names that an earlier release of this program has registered, and this one does not. For a
// consumer that was paused when it was dropped, the value is a name that may have replaced it. Dropped writes nothing.
func (c Checker) Dropped(ctx context.Context) (map[Name]string, error) {
	state, _, err := c.compare(ctx)
	if err != nil {
		return nil, err
	}
	dropped := map[Name]string{}
	for key, e := range state.ledger {
		if n := nameOf(key); !state.claimed[n] && state.owns(*e) {
			dropped[n] = e.Bypass
		}
	}
	return dropped, nil
}
