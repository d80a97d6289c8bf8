package operations

import (
	"context"

	"github.com/daybook-go/daybook/internal/store/schema"
)

// noteCopies are the columns in which the fixture leaves the notes of the account doomed.
const noteCopies = `
events.data event_tags.value stream_snapshots.data outcomes.reason
balances_v1.note inline_balances_v1.note deposits_v1.key history.payload receipts.note statements.note`

// deleteStream deletes the account doomed.
var deleteStream = operation{
	name: "delete stream",
	run: func(ctx context.Context, t *tenant) error {
		s := t.shop()
		t.wantCopies(schema.DeleteStream, t.mark("doomed second"), noteCopies)
		checkRows := t.watchRows(schema.DeleteStream)
		status, err := s.DeleteStream(ctx, accountType.Stream("doomed"), "support", "ticket 7")
		if err != nil {
			return err
		}
		if status.Events != 2 {
			t.Errorf("the deletion has the status %+v, want 2 events", status)
		}
		checkRows()
		// A queued mail is a command for another target, so it keeps the note that a handler has copied into it.
		for _, column := range t.columnsWith(s.pool, t.mark("doomed second")) {
			if column != "outbox.data" {
				t.Errorf("the note remains in %s", column)
			}
		}
		return nil
	},
}
