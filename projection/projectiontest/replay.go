package projectiontest

import (
	"context"
	"testing"

	"github.com/daybook-go/daybook/internal/replaycheck"
	"github.com/daybook-go/daybook/projection"
)

// checkReplays replays h when the test ends, so that the test sees no further calls of its folds. live may be zero.
func checkReplays(t testing.TB, view projection.Definition, h *history, live replaycheck.Image) {
	t.Helper()
	subject, err := projection.Inspect(view)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		t.Helper()
		for _, fault := range replaycheck.Verify(context.Background(), replaycheck.History{Fold: subject.Fold, Events: h.all, Live: live}) {
			t.Error("projectiontest: " + fault.Explain())
		}
	})
}
