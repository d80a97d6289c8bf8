package operations

import (
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
)

// idempotency has the stored answers of commands, in each kind of scope.
var idempotency = feature{
	name: "idempotency",
	fill: sendKeyed,
	proceed: func(t *tenant) {
		sendKeyed(t)
		_, err := t.send("keyed2", t.newDeposit("keyed2", "keyed otherwise"), bus.WithKey(t.mark("by actor")))
		t.note("another request under a used key", "done", err)
	},
}

func sendKeyed(t *tenant) {
	anonymous := eventstore.WithMetadata(t.Context(), eventstore.Metadata{Tenant: t.storedName()})
	reply, err := t.shop().Send(anonymous, "keyed1", t.newDeposit("keyed1", "keyed without actor"), bus.WithKey(t.mark("without actor")))
	t.noteReply("key without actor", reply, err)
	reply, err = t.send("keyed2", t.newDeposit("keyed2", "keyed by actor"), bus.WithKey(t.mark("by actor")))
	t.noteReply("key of an actor", reply, err)
	reply, err = t.send("keyed3", t.newDeposit("keyed3", "keyed in scope"), bus.WithKey(t.mark("in scope")), bus.InScope("partner"))
	t.noteReply("key in a scope", reply, err)
	for _, id := range []string{"ann", "doomed"} {
		reply, err = t.send(id, Withdraw(t.newDeposit(id, id+" second")), bus.WithKey(t.mark("refusal "+id)))
		t.noteReply("refusal for "+id, reply, err)
	}
}

func (t *tenant) noteReply(name string, reply bus.Reply, err error) {
	result := fmt.Sprint("version ", reply.Version)
	if errors.Is(err, errFunds) || errors.Is(err, eventstore.ErrStreamDeleted) {
		result = "refused"
		err = nil
	}
	t.note(name, fmt.Sprintf("%s, repeated: %t", result, reply.Repeated), err)
}
