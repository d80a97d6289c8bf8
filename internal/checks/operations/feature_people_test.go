package operations

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

type (
	Joined struct {
		Person string `privacy:"subject"`
		Email  string `privacy:"personal,unique"`
	}
	Join Joined
	// LookUp is a command whose result is the address, without a privacy tag.
	LookUp Joined
)

func (c Join) Decide(int) ([]Joined, error) { return []Joined{Joined(c)}, nil }

var (
	emailKey     = eventstore.UniqueKey{Name: "email"}
	memberEvents = eventstore.NewCatalog(eventstore.TypeOf[Joined]("member.joined", eventstore.Claims(emailKey, func(e Joined) string { return e.Email })))
	memberType   = aggregate.Define("member", func(n int, _ Joined) int { return n + 1 }, memberEvents)

	membersByEmail = projection.View[string, string]{Name: "members", Version: 1, Events: memberEvents, Folds: []projection.Fold[string, string]{
		projection.On(
			func(e projection.Event[Joined]) string { return e.Payload.Email },
			func(_ string, e projection.Event[Joined]) string { return e.Payload.Person }),
	}}

	// contacts runs inline, and then cannot be rebuilt.
	contacts = projection.Projection{
		Name: "contacts", Version: 1, Events: memberEvents, Tables: []string{"contacts"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE contacts (tenant text, person text, email text)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[Joined]) error {
			_, err := tx.Exec(ctx, "INSERT INTO contacts VALUES ($1, $2, $3)", e.Metadata.Tenant, e.Payload.Person, e.Payload.Email)
			return err
		})},
		OnForget: func(ctx context.Context, tx pgx.Tx, subject string) error {
			_, err := tx.Exec(ctx, "UPDATE contacts SET email = '[erased]' WHERE person = $1 AND coalesce(tenant, '') = $2", subject, eventstore.MetadataFrom(ctx).Tenant)
			return err
		},
	}
)

// people has personal values as a unique key, as the key of a view, in an inline handler's table and in stored results.
var people = feature{
	name: "people",
	register: func(s *shop) {
		daybook.Command(s.App, "member.join", daybook.Aggregate(s.App, memberType), Join.Decide)
		daybook.Handle(s.App, "member.look-up", func(ctx context.Context, _ string, c LookUp) (bus.Reply, error) {
			_, err := aggregate.Transact(ctx, s.Store(), func(w *aggregate.Work) error {
				w.SetResult([]byte(c.Email))
				return nil
			})
			return bus.Reply{Result: c.Email}, err
		}, bus.CallsOut())
		handler := contacts
		handler.Inline = !s.asyncContacts
		s.Project(membersByEmail, handler)
	},
	fill: func(t *tenant) {
		for _, person := range []string{"ann", "bob"} {
			t.mustSend(person, Join{person, t.email(person)})
			_, err := t.shop().Enqueue(t.ctx(), "desk", LookUp{person, t.email(person)})
			t.must(err)
		}
	},
	read: func(t *tenant) {
		for _, person := range []string{"ann", "bob"} {
			found, err := membersByEmail.Get(t.ctx(), t.shop().pool, t.email(person))
			t.note("member with the address of "+person, found, err)
			t.noteQuery("contact of "+person, `
SELECT CASE WHEN email LIKE '[erased]%' THEN '[erased]' ELSE email END FROM readmodels.contacts WHERE coalesce(tenant, '') = $1 AND person = $2`, t.storedName(), person)
		}
	},
	proceed: func(t *tenant) {
		for _, person := range []string{"ann", "bob"} {
			reply, err := t.send("heir-of-"+person, Join{"heir", t.email(person)})
			t.note("claim the address of "+person, reply.Version, err)
		}
	},
}
