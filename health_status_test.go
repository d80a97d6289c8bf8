package daybook

import (
	"context"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestCancelledHealthCallDoesNotPostponeTheStatus(t *testing.T) {
	app := New(pgtest.New(t), Config{})
	defer app.Close()
	livetest.Check(t, app.Migrate(t.Context()))
	r, err := app.open(t.Context())
	livetest.Check(t, err)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	if app.statusProblem(cancelled, r); !r.status.expires.IsZero() {
		t.Error("the cancelled call was cached as a reading")
	}
	if app.statusProblem(t.Context(), r); r.status.expires.IsZero() {
		t.Error("the complete call was not cached")
	}
}
