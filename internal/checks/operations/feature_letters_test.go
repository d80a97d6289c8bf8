package operations

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
)

// statements fails for the notes that the outside rejects. It has no OnForget, so every erasure rebuilds it.
func statements(s *shop) projection.Projection {
	return projection.Projection{
		Name: "statements", Version: 1, Events: accountEvents, Tables: []string{"statements"}, Global: true,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE statements (customer text, account text, email text, note text)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[Deposited]) error {
			d := e.Payload
			if s.outside.rejects(d.Note) {
				return fmt.Errorf("cannot print %s for %s", d.Note, d.Email)
			}
			projection.Queue(ctx, "INSERT INTO statements VALUES ($1, $2, $3, $4)", tenantOf(ctx), e.Stream.ID, d.Email, d.Note)
			return nil
		})},
	}
}

// troubledAccounts each have a deposit on which statements fails, and another behind it. The first is still blocked. The
// deposit of the second can never be printed. That of the third has been redriven.
var troubledAccounts = []string{"blocked", "discarded", "redriven"}

// deadLetters has a blocked key, a discarded dead letter and a finished redrive.
var deadLetters = feature{
	name:     "letters",
	register: func(s *shop) { s.Project(statements(s)) },
	fill: func(t *tenant) {
		for _, id := range troubledAccounts {
			t.mustSend(id, t.newDeposit(id, "bad "+id))
			t.mustSend(id, t.newDeposit(id, id+" behind"))
		}
		t.catchUp()
		t.discardUnprintable(1)
		t.outside.repair(t.mark("bad redriven"))
		_, err := t.letters().Redrive(t.Context(), deadletter.Sequence("statements", 1, "", t.stream("account", "redriven").String()), t.byOperator())
		t.must(err)
	},
	read: func(t *tenant) {
		t.noteLetters("statements")
		for _, id := range troubledAccounts {
			t.noteQuery("statement of "+id, `
SELECT note || ' to ' || email FROM readmodels.statements WHERE customer = $1 AND account = $2 ORDER BY note`, t.name, id)
		}
	},
	finish: func(t *tenant) {
		t.outside.repair(t.mark("bad blocked"))
		t.redrive("statements")
	},
	proceed: func(t *tenant) {
		for _, id := range troubledAccounts {
			reply, err := t.send(id, t.newDeposit(id, id+" later"))
			t.note("deposit to "+id, reply.Version, err)
		}
	},
}

func (t *tenant) letters() *deadletter.Letters {
	letters, err := letteradmin.New(t.shop().pool, deadletter.Config{})
	t.must(err)
	return letters
}

func (t *tenant) byOperator() deadletter.Options {
	return deadletter.Options{Actor: "operator", Reason: "ticket 2"}
}

// parkedLetters returns the tenant's dead letters that wait for an operator.
func (t *tenant) parkedLetters(consumer string, version int) []deadletter.Letter {
	page, err := t.letters().List(t.Context(), deadletter.Filter{Consumer: consumer, Version: version, Tenant: t.storedName(), State: deadletter.Parked})
	t.must(err)
	return page.Letters
}

func (t *tenant) noteLetters(consumer string) {
	var types []string
	for _, l := range t.parkedLetters(consumer, 1) {
		types = append(types, l.Type)
	}
	t.note("parked letters", strings.Join(types, ", "), nil)
}

func (t *tenant) redrive(consumer string) {
	for _, l := range t.parkedLetters(consumer, 1) {
		_, err := t.letters().Redrive(t.Context(), deadletter.One(l.ID), t.byOperator())
		t.must(err)
	}
}

// discardUnprintable discards the dead letter of the account "discarded" in a version of statements, if there is one.
func (t *tenant) discardUnprintable(version int) (found bool) {
	for _, l := range t.parkedLetters("statements", version) {
		if l.Stream == t.stream("account", "discarded").String() {
			_, err := t.letters().Discard(t.Context(), deadletter.One(l.ID), t.byOperator())
			t.must(err)
			return true
		}
	}
	return false
}
