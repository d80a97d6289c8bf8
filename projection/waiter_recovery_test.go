package projection

import (
	"context"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A crash or failover can undo a view's last commits before the worker in this process notices.
func TestWaiterDoesNotTrustProgressThatTheDatabaseLost(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("recovered")
	w := newFixture(t, v)
	w.start(w.runner(Config{Lease: time.Minute}, v))
	token := w.append("s", added{1})
	w.wait(token, v)
	// The lease changes too, so that the worker cannot catch up during the test.
	w.exec("UPDATE daybook.segments SET floor = 0, owner = 'other', epoch = epoch + 1")
	w.exec("DELETE FROM daybook.checkpoints")

	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	mustBe[*StaleError](t, NewWaiter(w.pool, WaiterConfig{}).WaitFor(ctx, token, v))
}
