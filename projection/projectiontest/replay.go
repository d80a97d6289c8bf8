package projectiontest

import (
	"testing"

	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/projection"
)

// checkReplays replays h at once, because a test may restore its variables before its cleanup. live may be zero.
func checkReplays(t testing.TB, replays *replaycheck.Series, view projection.Definition, h *history, live replaycheck.Image) {
	t.Helper()
	subject, err := projector.Inspect(view)
	if err != nil {
		t.Fatal(err)
	}
	histories := func() []replaycheck.History {
		return []replaycheck.History{{Fold: subject.Fold, Events: h.all, Live: live}}
	}
	for _, fault := range replays.Verify(h.all, histories) {
		t.Error("projectiontest: " + fault.Explain())
	}
}
