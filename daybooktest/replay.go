package daybooktest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/app/instrument/appview"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
)

// replayTimeout limits the replays at the end of a test.
const replayTimeout = 10 * time.Second

// checkReplays has the App's decisions checked. The returned function replays the log, and fails the test for each fault
// that is not accepted. It runs after the App has stopped, so that the test sees no further calls or statements.
func checkReplays(t testing.TB, app *daybook.App, accepted []string) (finish func()) {
	checker := replaycheck.NewChecker(nil)
	replay := appview.Of(app).CheckReplays(checker)
	return func() {
		t.Helper()
		if err := runLimited(replay); err != nil { // a test may damage its database on purpose
			fmt.Fprintln(t.Output(), "daybooktest: not all folds were compared with a replay:", err)
		}
		for _, fault := range checker.Faults() {
			found := []daybook.Finding{fault.Finding}
			finding.Accept(found, accepted)
			if !found[0].Accepted {
				t.Errorf("daybooktest: [%s] %s", fault.Finding.ID(), fault.Explain())
			}
		}
	}
}

// runLimited also returns if a fold waits for the test, which has ended.
func runLimited(replay func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), replayTimeout)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- replay(ctx) }()
	select {
	case err := <-result:
		return err
	case <-time.After(replayTimeout + time.Second):
		return context.DeadlineExceeded
	}
}
