package console_test

import (
	"os"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestOverviewShowsSpeedupsAsInformation(t *testing.T) {
	t.Parallel()
	app, pool := emptyApp(t)
	b := visit(t, app, viewer)
	b.get("").want(200, "headline ok").lacks("Speed-ups")

	reports, err := os.ReadFile("../internal/worker/report/testdata/speedups.sql")
	livetest.Check(t, err)
	livetest.Exec(t, pool, string(reports), "<i>`cart`")
	b.get("").want(200, "headline ok", "cache of <i>`cart` in 2 processes", "Cause: it holds <i>`cart`", "Remedy: remove <i>`cart`").lacks("<i>", "local steps")
}
