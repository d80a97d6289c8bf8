package dispatch

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate/bus"
)

// If a handler panics after its append, the events stay. If it panics before, the command never takes effect.
func TestHandlerPanicKeepsStoredOutcome(t *testing.T) {
	t.Parallel()
	f := newFixture(t) // the cases run in sequence, each with its own till
	f.run(Config{})
	for n, test := range []struct {
		name, point string
		times       int
		state       bus.OperationState
		reason      string
		numbers     int
	}{
		{"after the append", atAppended, 1, bus.OperationDone, "", 1},
		{"after the append, every time", atAppended, 9, bus.OperationFailed, "the outcome is stored under its idempotency key", 1},
		{"before the append", atDeciding, 1, bus.OperationFailed, "panicked", 0},
	} {
		till := fmt.Sprint("till ", n)
		panics := 0
		f.onPut(func(_ context.Context, point string, _ put) {
			if point == test.point && panics < test.times {
				panics++
				panic("a secret")
			}
		})
		c, err := f.bus.Encode(put{till, 1}, bus.ReplyTo("replies"))
		if err != nil {
			t.Fatal(err)
		}
		id, err := f.queue.Enqueue(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		o := f.awaitState(id, test.state)
		if !strings.Contains(o.Reason, test.reason) {
			t.Errorf("%s: got reason %q, want %q", test.name, o.Reason, test.reason)
		}
		if r := f.replies("replies")[id]; r.State != test.state {
			t.Errorf("%s: got reply %+v, want state %s", test.name, r, test.state)
		}
		f.onPut(noPutHook)
		_, _ = f.bus.Dispatch(t.Context(), c) // a rerun must have no effect, whatever it returns
		f.wantNumbers(till, test.numbers)
	}
}
