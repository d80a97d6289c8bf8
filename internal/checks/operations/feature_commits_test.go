package operations

import (
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
)

// commits has appends that share a caller's transaction.
var commits = feature{
	name: "commits",
	fill: func(t *tenant) { t.must(t.appendBothSides()) },
	read: func(t *tenant) {
		for _, id := range commitSides {
			t.noteQuery("version of "+id, "SELECT version::text FROM daybook.streams WHERE stream_id = $1", t.stream("journal", id).String())
		}
	},
	proceed: func(t *tenant) { t.note("two appends in one transaction", "done", t.appendBothSides()) },
}

var commitSides = []string{"debit", "credit"}

func (t *tenant) appendBothSides() error {
	s := t.shop()
	line := eventstore.EventData{Type: "line", ContentType: "application/json", Data: []byte("1")}
	return pgx.BeginFunc(t.ctx(), s.pool, func(tx pgx.Tx) error {
		for _, id := range commitSides {
			if _, err := s.WithTx(tx).Append(t.ctx(), eventstore.To(t.stream("journal", id), eventstore.AnyVersion, line)); err != nil {
				return err
			}
		}
		return nil
	})
}
