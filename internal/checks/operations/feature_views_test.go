package operations

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

// accountView has the state of each account, and can be searched.
func (s *shop) accountView(name string) projection.View[string, Account] {
	return projection.View[string, Account]{Name: name, Version: s.version, CompatibleWith: s.version - 1, Folds: projection.StateOf(accountType), Search: []string{"email", "note"}}
}

func (s *shop) balances() projection.View[string, Account] { return s.accountView("balances") }

func (s *shop) inlineBalances() projection.View[string, Account] {
	v := s.accountView("inline_balances")
	v.Inline = true
	return v
}

// deposits has the rows of all tenants in one table, by note.
func (s *shop) deposits() projection.View[string, Account] {
	return projection.View[string, Account]{Name: "deposits", Version: s.version, CompatibleWith: s.version - 1, Global: true, Events: accountEvents, Folds: []projection.Fold[string, Account]{
		projection.On(
			func(e projection.Event[Deposited]) string { return e.Payload.Note },
			func(a Account, e projection.Event[Deposited]) Account { return a.Evolve(e.Payload) }),
	}}
}

// SendMail is a queued command whose handler has an outside effect.
type SendMail struct {
	Subject string
	Person  string `privacy:"subject"`
	Email   string `privacy:"personal"`
}

// receipts has both kinds of effect for each deposit: a call that it guards itself, and a queued command.
func receipts(s *shop) projection.Projection {
	return projection.Projection{
		Name: "receipts", Version: 1, Events: accountEvents, Tables: []string{"receipts"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE receipts (tenant text, account text, person text, email text, note text)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[Deposited]) error {
			d := e.Payload
			projection.Queue(ctx, "INSERT INTO receipts VALUES ($1, $2, $3, $4, $5)", e.Metadata.Tenant, e.Stream.ID, d.Owner, d.Email, d.Note)
			if !projection.Replaying(ctx) {
				s.outside.recordFromTransaction(tenantOf(ctx), "call for "+d.Note, d.Email)
			}
			// Only tx shows that the event is replayed.
			unrelated := tenancy.AsWorker(context.Background(), e.Metadata.Tenant)
			_, err := s.WithTx(tx).Enqueue(unrelated, "mailer", SendMail{"for " + d.Note, d.Owner, d.Email})
			return err
		})},
		OnForget: func(ctx context.Context, tx pgx.Tx, subject string) error {
			_, err := tx.Exec(ctx, "UPDATE receipts SET email = '[erased]' WHERE person = $1 AND coalesce(tenant, '') = $2", subject, eventstore.MetadataFrom(ctx).Tenant)
			return err
		},
	}
}

// views has each kind of read model, apart from windows.
var views = feature{
	name: "views",
	register: func(s *shop) {
		s.Project(s.balances(), s.inlineBalances(), s.deposits(), receipts(s))
		s.EventTable("history", 1)
		daybook.Handle(s.App, "mail.send", func(ctx context.Context, _ string, m SendMail) (bus.Reply, error) {
			s.outside.record(tenantOf(ctx), "mail "+m.Subject, m.Email)
			return bus.Reply{}, nil
		}, bus.WithoutKey(), bus.CallsOut())
	},
	fill: func(t *tenant) {
		t.mustSend("doomed", t.newDeposit("doomed", "doomed second"))
		t.token = t.mustSend("bob", t.newDeposit("bob", "bob second")).Token
	},
	read: func(t *tenant) {
		pool := t.shop().pool
		for _, id := range accountIDs {
			row, err := t.shop().balances().Get(t.ctx(), pool, id)
			t.note("view of "+id, row, err)
			row, err = t.shop().inlineBalances().Get(t.ctx(), pool, id)
			t.note("inline view of "+id, row, err)
			row, err = t.shop().deposits().Get(t.Context(), pool, t.mark(id+" first"))
			t.note("global view of "+id, row, err)
			t.noteQuery("receipts of "+id, `
SELECT note || ' to ' || email FROM readmodels.receipts WHERE coalesce(tenant, '') = $1 AND account = $2 ORDER BY note`, t.storedName(), id)
			t.noteQuery("event table of "+id, `
SELECT coalesce(payload ->> 'Note', type) FROM readmodels.history WHERE stream_id = $1 ORDER BY version`, t.stream("account", id).String())
		}
		_, err := t.shop().balances().Get(t.ctx(), pool, "bob", projection.AtLeast(t.token), projection.Within(livetest.Timeout))
		t.note("read with an old token", "done", err)
	},
	proceed: func(t *tenant) {
		reply, err := t.send("new", t.newDeposit("new", "new first"))
		var row Account
		if err == nil {
			row, err = t.shop().balances().Get(t.ctx(), t.shop().pool, "new", projection.AtLeast(reply.Token), projection.Within(livetest.Timeout))
		}
		t.note("read with a new token", row, err)
	},
}
