package console_test

import "testing"

func TestOverviewOfAnEmptyStore(t *testing.T) {
	t.Parallel()
	app, _ := emptyApp(t)
	visit(t, app, viewer).get("").want(200, "Overview")
}
