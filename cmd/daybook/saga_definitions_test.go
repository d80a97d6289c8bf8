package main

import (
	"testing"

	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga/admin"
)

// After a rollback, a process without the newer version handles events again once that version is withdrawn.
func TestWithdrawSagaVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	d := newParcelFixture(t)
	d.startDispatcher()
	if err := sagamanager.Install(t.Context(), d.pool, deliveriesVersion(2)); err != nil {
		t.Fatal(err)
	}
	d.startManager()
	d.append("1", parcelOrdered{})
	d.wantError(1, "--reason is missing", "withdraw", "delivery", "--newest", "1")
	d.wantError(1, "--newest is missing", "withdraw", "delivery", "--reason", "x")
	d.wantError(exitRefused, "the newest version of \"delivery\" is 2", "withdraw", "delivery", "--newest", "2", "--reason", "x")
	d.wantError(exitRefused, "no saga \"none\" is installed", "withdraw", "none", "--newest", "1", "--reason", "x")
	if _, err := admin.Explain(t.Context(), d.pool, "delivery", "1"); err == nil {
		t.Error("a process without the newest version started an instance")
	}
	wantContains(t, d.run("withdraw", "delivery", "--newest", "1", "--reason", "2 was rolled back", "--actor", "ann"), "version 1 is the newest of delivery: ")
	livetest.Exec(t, d.pool, "UPDATE daybook.saga_names SET newest_since = newest_since - interval '1 minute'") // skips the grace period for newer processes
	d.until("1", "the saga completes", isCompleted)
}

func TestRetireSaga(t *testing.T) {
	t.Parallel()
	d := newParcelFixture(t)
	livetest.Check(t, sagamanager.Install(t.Context(), d.pool, deliveriesVersion(1)))
	d.wantError(1, "--reason is missing", "retire", "delivery")
	d.wantError(exitRefused, `no saga "none" is installed`, "retire", "none", "--reason", "x")
	wantContains(t, d.run("retire", "delivery", "--reason", "removed", "--actor", "ann"), "delivery is retired")
	wantContains(t, livetest.QueryValue[string](t, d.pool, "SELECT reason FROM daybook.consumers WHERE consumer = 'saga-delivery'"), "retired by ann: removed")
}
