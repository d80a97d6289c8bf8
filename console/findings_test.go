package console_test

import (
	"testing"

	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestFindingsPage(t *testing.T) {
	t.Parallel()
	app, pool := emptyApp(t)
	viewer := visit(t, app, console.User{Name: "ada", Role: console.Viewer})
	viewer.get("findings").want(200, "No findings")
	livetest.Check(t, findingstore.Store{DB: pool, Program: "shop"}.Replace(t.Context(), findingstore.Start, []finding.Finding{
		{Code: "some-risk", Subject: "<script>", Cause: "a cause", Remedy: "a remedy"},
		{Code: "known-risk", Cause: "another cause", Accepted: true},
	}))
	viewer.get("findings").want(200, "some-risk", "open a cause a remedy", "known-risk accepted another cause", "shop",
		`Accept: []string{"some-risk:<script>"}`).lacks("<script>", "known-risk&#34;")
}
