package runtime

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/worker/timers"
)

func TestOnlyALastingWaitOfTimersIsLogged(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	sg := &Saga{log: slog.New(slog.NewTextHandler(&log, nil))}
	sg.cfg.Poll = time.Hour
	due := []timers.Timer{{}}
	wantLines := func(n int, text string) {
		t.Helper()
		if got := log.String(); strings.Count(got, "\n") != n || !strings.Contains(got, text) {
			t.Fatalf("want %d lines with %q, got:\n%s", n, text, got)
		}
	}
	for _, cause := range []error{nil, errOpenAppend} {
		sg.reportWait(due, 0, cause)
		sg.reportWait(due, 1, nil)
	}
	wantLines(0, "")

	sg.reportWait(due, 0, errOpenAppend)
	sg.gate.waitSeenAt = time.Now().Add(-overdueAfter)
	sg.reportWait(due, 0, errOpenAppend)
	sg.reportWait(due, 0, errOpenAppend)
	wantLines(1, "has not ended")
	sg.reportWait(due, 1, nil)
	wantLines(2, "firing again")
	sg.reportWait(due, 0, errors.New("permission denied"))
	wantLines(3, "permission denied")
}
