package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
)

func TestProjectionHistoryRecordsOnlyChanges(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newTillFixture(t)
	w.install(1)
	w.run("projection history tills -o json", 0, "[]")
	w.run("projection history till", exitRefused, "no such projection")
	w.run("projection pause tills 1 --actor ada --reason audit\x1b", 0, "paused")
	w.run("projection rollback tills --reason mistake", exitRefused, "no retired predecessor")
	w.run("projection resume tills 99999999999", exitRefused, "not installed")
	w.run("projection resume tills --reason "+strings.Repeat("x", 4001), exitRefused, "reason")
	w.run("projection resume tills", 0, "no worker")

	var all []admin.Action
	livetest.Check(t, json.Unmarshal([]byte(w.run("projection history tills -o json", 0, "")), &all))
	if len(all) != 2 || all[0].Action != "resume" || all[0].Actor != whoami() || all[1].Actor != "ada" {
		t.Fatalf("got history %+v, want a resume and a pause with their actors", all)
	}
	wantContains(t, w.run("projection history tills", 0, "pause v1"), "audit�")
}

func TestActionThatCannotBeRecordedChangesNothing(t *testing.T) {
	t.Parallel()
	w := newTillFixture(t)
	w.install(1)
	owner := w.pool
	w.pool = livetest.RuntimeRole(t, owner, "daybook")
	livetest.Exec(t, owner, "REVOKE INSERT ON daybook.projection_actions FROM "+livetest.QueryValue[string](t, w.pool, "SELECT quote_ident(current_user)"))
	w.run("projection pause tills", 1, "daybook grants")
	if out := w.run("projection show tills", 0, "active"); strings.Contains(out, "paused") {
		t.Errorf("got %s, want a projection that is not paused", out)
	}
}

func TestVerifyWithoutWaitingRecordsItsReason(t *testing.T) {
	t.Parallel()
	w := newTillFixture(t)
	w.install(1)
	w.run("projection verify tills --no-wait --repair 1", 1, "leave out --no-wait")
	w.run("projection verify tills --no-wait --reason audit", 0, "audit")
	w.run("projection history tills -o json", 0, `"state": "waiting"`)
}
