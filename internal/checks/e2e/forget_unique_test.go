package e2e_test

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

type identified struct {
	Person   string    `privacy:"subject"`
	Email    string    `privacy:"personal"`
	Name     string    `privacy:"personal"`
	Number   int64     `privacy:"personal"`
	Passport uuid.UUID `privacy:"personal"`
	Born     time.Time `privacy:"personal"`
	Login    string    `privacy:"personal,unique"`
}

var identityEvents = eventstore.NewCatalog(eventstore.TypeOf[identified]("identified"))

// identityProjection returns a projection whose table has a person column and the given columns. write stores one event
// in the table.
func identityProjection(name, columns string, write func(context.Context, pgx.Tx, identified) error) projection.Projection {
	return projection.Projection{
		Name: name, Version: 1, Effects: projection.FromBeginning, Events: identityEvents, Tables: []string{name},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE "+name+" (person text, "+columns+")")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[identified]) error {
			return write(ctx, tx, e.Payload)
		})},
	}
}

func TestErasedValuesDoNotCollide(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	contacts := identityProjection("contacts", "name text, email varchar(30) UNIQUE, erased boolean", func(ctx context.Context, tx pgx.Tx, e identified) error {
		_, err := tx.Exec(ctx, "INSERT INTO contacts VALUES ($1, $2, $3, $4)", e.Person, e.Name, e.Email, privacy.IsErased(e.Email))
		return err
	})
	papers := identityProjection("papers", "number int UNIQUE, passport uuid UNIQUE, born date UNIQUE, email text UNIQUE DEFERRABLE INITIALLY DEFERRED, name text",
		func(ctx context.Context, _ pgx.Tx, e identified) error {
			projection.Queue(ctx, "INSERT INTO papers VALUES ($1, $2, $3, $4, $5, $6)", e.Person, e.Number, e.Passport, e.Born, &e.Email, e.Name)
			return nil
		})
	hashes := identityProjection("hashes", "hash text PRIMARY KEY", func(ctx context.Context, tx pgx.Tx, e identified) error {
		_, err := tx.CopyFrom(ctx, pgx.Identifier{"hashes"}, []string{"person", "hash"}, pgx.CopyFromRows([][]any{{e.Person, uuid.NewSHA1(uuid.Nil, []byte(e.Email)).String()}}))
		return err
	})
	called := identityProjection("called", "email text UNIQUE, login text UNIQUE", func(ctx context.Context, _ pgx.Tx, e identified) error {
		projection.Queue(ctx, "INSERT INTO called VALUES ($1, $2, $3)", e.Person, e.Email, e.Login)
		return nil
	})
	called.OnForget = func(ctx context.Context, tx pgx.Tx, subject string) error {
		_, err := tx.Exec(ctx, "UPDATE called SET email = $2, login = '[erased]' WHERE person = $1", subject, privacy.ErasedFor(subject))
		return err
	}
	inline := identityProjection("inline", "email text UNIQUE", func(ctx context.Context, tx pgx.Tx, e identified) error {
		return tx.QueryRow(ctx, "INSERT INTO inline VALUES (@person, @email) RETURNING 1", pgx.NamedArgs{"person": e.Person, "email": e.Email}).Scan(nil)
	})
	inline.Inline, inline.OnForget = true, func(ctx context.Context, tx pgx.Tx, subject string) error {
		_, err := tx.Exec(ctx, "DELETE FROM inline WHERE person = $1", subject)
		return err
	}
	keyedBy := func(name string, key func(identified) string) projection.Definition {
		return projection.View[string, Card]{Name: name, Version: 1, Events: identityEvents, Folds: []projection.Fold[string, Card]{
			projection.On(func(e projection.Event[identified]) string { return key(e.Payload) },
				func(c Card, _ projection.Event[identified]) Card { return Card{Visits: c.Visits + 1} }),
		}}
	}
	upserted := identityProjection("upserted", "email text UNIQUE", func(ctx context.Context, _ pgx.Tx, e identified) error {
		projection.Queue(ctx, "INSERT INTO upserted VALUES ($1, $2) ON CONFLICT (email) DO UPDATE SET person = $1", e.Person, e.Email)
		return nil
	})
	// These columns were made for "[erased]" without a suffix.
	narrow := identityProjection("narrow", "phone varchar(15) UNIQUE, code varchar(8), email text CHECK (email LIKE '%@%' OR email = '[erased]')",
		func(ctx context.Context, tx pgx.Tx, e identified) error {
			phone, code := e.Name, e.Login
			if !privacy.IsErased(phone) {
				phone, code = e.Person, e.Person
			}
			_, err := tx.Exec(ctx, "INSERT INTO narrow VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING", e.Person, phone, code, e.Email)
			return err
		})
	app := fx.start(fx.newApp(contacts, papers, hashes, called, inline, upserted, narrow,
		keyedBy("by_login", func(e identified) string { return e.Login }), keyedBy("by_name", func(e identified) string { return e.Name })))
	people := []string{"ann", "bob", "cat", "dan"}
	add := func(e identified) {
		data, err := identityEvents.Encode(e)
		livetest.Check(t, err)
		_, err = app.Store().Append(t.Context(), eventstore.To(eventstore.NewStreamID("person", e.Person), eventstore.AnyVersion, data))
		livetest.Check(t, err)
	}
	for i, p := range people {
		add(identified{p, emailOf(p), emailOf(p), int64(i + 1), uuid.New(), time.Date(1980, 1, i+1, 0, 0, 0, 0, time.UTC), emailOf(p)})
	}
	livetest.Check(t, app.WaitIdle(fx.longContext()))
	for _, p := range people[:3] {
		livetest.Check(t, app.Erasures().Start(t.Context(), erasure.Request{Subject: p, Actor: "support", Reason: "test"}))
	}
	fx.forget(app, "cat")
	fx.awaitErasures()
	for _, rebuilt := range []bool{false, true} {
		if rebuilt {
			for _, name := range []string{"contacts", "papers", "hashes", "called"} {
				livetest.Check(t, admin.New(fx.pool, "").Rebuild(t.Context(), name))
			}
			livetest.Until(t, fx.pool, "the rebuilds end", "SELECT min(version) > 0 FROM daybook.projection_versions")
		}
		dump := fx.dumpTables()
		for _, p := range people[:3] {
			fx.wantEmailIn(dump, p, "")
		}
		for _, from := range []string{
			"contacts WHERE erased AND name LIKE '[erased]_%' AND email LIKE '[erased]%'",
			"papers WHERE number <= 0 AND born < '1000-01-01' AND name LIKE '[erased]_%'",
			"hashes WHERE person <> 'dan'", "called WHERE email LIKE '[erased]%' AND login LIKE '[erased]%'",
			"by_login WHERE key LIKE '[erased]_%' AND visits = 1", "by_name WHERE key LIKE '[erased]_%' AND visits = 1",
			"upserted WHERE email LIKE '[erased]_%'", "narrow WHERE phone LIKE '[erased]_%' AND code = '[erased]' AND email = '[erased]'",
		} {
			if n := livetest.QueryValue[int](t, fx.pool, "SELECT count(*) FROM readmodels."+from); n != 3 {
				t.Errorf("rebuilt %t: %d rows in %s, want 3", rebuilt, n, from)
			}
		}
	}
	fx.wantErasureFindings(app.App, "")
	for _, p := range people[:3] {
		add(identified{Person: p, Email: privacy.ErasedFor(p)})
		add(identified{Person: p, Email: privacy.ErasedFor(p)})
	}
	if n := livetest.QueryValue[int](t, fx.pool, "SELECT count(*) FROM readmodels.inline WHERE email LIKE '[erased]%'"); n != 6 {
		t.Errorf("the inline projection has %d erased rows, want 6", n)
	}
}
