package operations

import (
	"context"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/commands"
)

// addressCopies are the columns in which the fixture leaves ann's address unencrypted.
const addressCopies = `
balances_v1.email inline_balances_v1.email deposits_v1.email members_v1.key contacts.email receipts.email credit_checks.email
stream_snapshots.data letters.errors letters.first_errors operations.note operations.reason operations.result outcomes.reason outcomes.result outbox.data
sagas.stuck_text sagas.progress saga_history.text saga_commands.reason`

// forget erases ann.
var forget = operation{
	name: "forget",
	run: func(ctx context.Context, t *tenant) error {
		s := t.shop()
		t.wantCopies(schema.Forget, t.email("ann"), addressCopies)
		checkRows := t.watchRows(schema.Forget)
		bobsCopies := t.columnsWith(s.pool, t.email("bob"))
		other := t.newDeployment(t.databases(), t.broker) // another process, which caches the account
		defer other.process.Close()
		_, err := other.shops[t.shard].accounts.Load(ctx, "ann")
		t.must(err)

		status, err := s.Forget(ctx, "ann", "support", "ticket 6")
		if err != nil {
			return err
		}
		const events = 28 // three deposits, a membership, nine orders, five vouchers, four of parcels, two baskets and four acceptances
		if status.Events != events || !status.CompletedAt.After(status.RequestedAt) {
			t.Errorf("the erasure has the status %+v", status)
		}
		checkRows()
		t.wantNowhere(s.pool, t.email("ann"))
		// An erasure empties retired versions, with everybody's values.
		if now := t.columnsWith(s.pool, t.email("bob")); s.version == 1 && !slices.Equal(now, bobsCopies) {
			t.Errorf("bob's address was in %v, and is in %v", bobsCopies, now)
		}
		if cached, err := other.shops[t.shard].accounts.Load(ctx, "ann"); cached.State.Email != privacy.ErasedFor("ann") {
			t.Errorf("another process loads %+v, %v", cached.State, err)
		}
		for _, redacted := range livetest.QueryColumn[[]byte](t, s.pool, "SELECT data FROM daybook.outbox WHERE type = $1", wire.ReplyType) {
			t.must(eventstore.Msgpack.Unmarshal(redacted, new(commands.Reply)))
		}
		return nil
	},
}
