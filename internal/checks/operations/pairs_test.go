package operations

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The tests of this file keep the faults that only some chains meet. They need little state.

// The exports of both shards name a tenant that neither has any more.
func TestExportAfterMoveAndDeletion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t, withTenants)
	acme := w.tenants[0]
	other := w.tenants[1]
	other.mustSend("bob", other.newDeposit("bob", "first"))
	for _, op := range []operation{move, deleteTenant, exportAndImport} {
		w.catchUp()
		acme.must(op.run(t.Context(), acme))
	}
	if reply := other.mustSend("bob", other.newDeposit("bob", "second")); reply.Version != 2 {
		t.Errorf("the imported account is at version %d, want 2", reply.Version)
	}
}

// The last message of the topic commands is the deleted tenant's. It must not pass for an event of a removed route.
func TestDeletedMessageClaimsNoRoute(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t, withTenants)
	acme := w.tenants[0]
	acme.mustSend("bob", acme.newDeposit("bob", "first"))
	w.catchUp()
	acme.must(deleteTenant.run(t.Context(), acme))
	w.stop()
	w.deployment = w.deploy(w.databases(), w.broker)
	acme.noteFindings()
	if len(acme.facts) > 0 {
		t.Errorf("got the findings %v", acme.facts)
	}
}
