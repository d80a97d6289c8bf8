package main

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
)

func TestRetireSaga(t *testing.T) {
	t.Parallel()
	d := newParcelFixture(t)
	livetest.Check(t, saga.Install(t.Context(), d.pool, deliveriesVersion(1)))
	d.wantError(1, "--reason is missing", "retire", "delivery")
	d.wantError(exitRefused, `no saga "none" is installed`, "retire", "none", "--reason", "x")
	wantContains(t, d.run("retire", "delivery", "--reason", "removed", "--actor", "ann"), "delivery is retired")
	wantContains(t, livetest.QueryValue[string](t, d.pool, "SELECT reason FROM daybook.consumers WHERE consumer = 'saga-delivery'"), "retired by ann: removed")
}
