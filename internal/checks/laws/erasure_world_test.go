package laws

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

// erasureKind is one of the three erasures.
type erasureKind string

const (
	erasureOfSubject erasureKind = "subject"
	erasureOfStream  erasureKind = "stream"
	erasureOfTenant  erasureKind = "tenant"
)

// erasureWrite says how a person's values reach the store.
type erasureWrite struct {
	Shape                             uint8
	Queued, Asks, Poison, OtherTenant bool
	Listed                            bool // a queued command has the values in a large result
	Created                           bool // the server makes the person's ID
}

// erasurePerson is a subject with one stream.
type erasurePerson struct {
	id, tenant string
	erased     erasureKind // empty while the values must stay
	reported   string      // what that erasure has listed
	called     erasureStorage
}

func (p *erasurePerson) secret() string { return "zqsecret" + p.id + "z" }
func (p *erasurePerson) note() string   { return "zqnote" + p.id + "z" }

// erasureWorld is a program with its database, and the model of who is erased.
type erasureWorld struct {
	testing.TB
	program            erasureProgram
	super, owner, pool *pgxpool.Pool
	app                erasureApp
	stop               func()
	people             []*erasurePerson
	tenants            map[bool]string // by erasureWrite.OtherTenant
	everTagged         bool            // a release has tagged the calls
	untaggedVersion    int             // of the latest release that has not
}

func erasureOpen(t testing.TB, p erasureProgram) *erasureWorld {
	p.Keyset = filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(p.Keyset))
	w := &erasureWorld{TB: t, program: p, tenants: map[bool]string{}}
	if p.Role == erasureAsSuperuser {
		w.super = pgtest.New(t, pgtest.WithShortCaches())
		w.owner = w.super
	} else {
		w.super = pgtest.Empty(t, pgtest.WithShortCaches())
		w.owner = w.plainOwner()
	}
	livetest.Exec(t, w.owner, erasureTargetSQL)
	for i, h := range p.Handlers {
		if !h.Tables {
			livetest.Exec(t, w.owner, h.ddl(h.name(i)))
		}
	}
	w.deploy()
	return w
}

func (w *erasureWorld) plainOwner() *pgxpool.Pool {
	cfg := w.super.Config()
	role := "owner_" + strings.ToLower(rand.Text())
	cfg.ConnConfig.User, cfg.ConnConfig.Password = role, rand.Text()
	livetest.Exec(w, w.super, fmt.Sprintf("CREATE ROLE %[1]s LOGIN PASSWORD '%s'; GRANT CREATE ON DATABASE %s TO %[1]s; GRANT ALL ON SCHEMA public TO %[1]s",
		role, cfg.ConnConfig.Password, pgx.Identifier{cfg.ConnConfig.Database}.Sanitize()))
	w.Cleanup(func() {
		livetest.Exec(w, w.super, "REASSIGN OWNED BY "+role+" TO CURRENT_USER; DROP OWNED BY "+role+"; DROP ROLE "+role)
	})
	return livetest.Connect(w, cfg)
}

// deploy migrates as the owner, and runs the program with its role.
func (w *erasureWorld) deploy() {
	if w.program.TagsCalls {
		w.everTagged = true
	} else {
		w.untaggedVersion = w.program.Version
	}
	w.pool = w.owner
	w.app = w.program.build(w.pool)
	w.Cleanup(w.app.Close)
	livetest.Check(w, w.app.Migrate(w.Context()))
	if w.program.Role == erasureAsWorker {
		w.app.Close()
		w.pool = livetest.RuntimeRole(w, w.super, "daybook", "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels, public")
		w.app = w.program.build(w.pool)
		w.Cleanup(w.app.Close)
	}
	app := w.app
	stop := livetest.Start(w, func(ctx context.Context) error { return app.Run(ctx) })
	w.stop = func() {
		stop()
		app.Close()
	}
}

func (w *erasureWorld) contextOf(p *erasurePerson) context.Context {
	ctx, cancel := context.WithTimeout(w.Context(), 2*livetest.Timeout)
	w.Cleanup(cancel)
	if p.tenant == "" {
		return ctx
	}
	return daybook.WithTenant(ctx, p.tenant)
}

func (w *erasureWorld) write(how erasureWrite) {
	p := &erasurePerson{id: fmt.Sprint("p", len(w.people))}
	if w.program.Tenants && w.tenants[how.OtherTenant] == "" {
		w.tenants[how.OtherTenant] = "of" + p.id
		livetest.Check(w, w.app.Tenants().Add(w.Context(), "of"+p.id))
	}
	p.tenant = w.tenants[how.OtherTenant]
	w.people = append(w.people, p)
	name := p.id
	if how.Created {
		p.id = erasureNewID(p.tenant, name+"-0")
	}
	join := erasureJoin{Person: p.id, Note: p.note(), Poison: how.Poison}
	switch secret := p.secret(); how.Shape % 5 {
	case 0:
		join.Name = secret
	case 1:
		join.Pointer = &secret
	case 2:
		join.List = []string{secret}
	case 3:
		join.Map = map[string]string{"name": secret}
	case 4:
		join.Bytes = []byte(secret)
	}
	commands, to := []any{join}, p.id
	if how.Created {
		commands[0], to = erasureCreate(join), ""
	}
	if how.Asks {
		commands = append(commands, erasureAsk{})
	}
	for i, command := range commands {
		var err error
		if key := bus.WithKey(fmt.Sprint(name, "-", i)); how.Queued {
			_, err = w.app.Enqueue(w.contextOf(p), to, command, key)
		} else {
			_, err = w.app.Send(w.contextOf(p), to, command, key)
		}
		to = p.id
		if !errors.Is(err, errErasureAsked) {
			livetest.Check(w, err)
		}
	}
	if w.program.Calls {
		w.call(p)
	}
	if how.Listed {
		w.list(p, erasureList{IDs: 6000})
	}
}

// erasureNewID predicts the ID that the server makes, because the person's values contain it.
func erasureNewID(tenant, key string) string {
	scope := ""
	if tenant != "" {
		scope = tenant + "/"
	}
	space := uuid.NewSHA1(uuid.NameSpaceURL, []byte("urn:daybook:command-fields"))
	return uuid.NewHash(sha256.New(), space, []byte(tenant+"\x00"+scope+"\x00"+key+"\x00member.create"), 8).String()
}

// settle waits for the workers and the snapshots. It discards dead letters, which keep their errors.
func (w *erasureWorld) settle() {
	ctx := w.contextOf(&erasurePerson{})
	letters, err := letteradmin.New(w.pool, deadletter.Config{})
	livetest.Check(w, err)
	for err := w.app.WaitIdle(ctx); err != nil; err = w.app.WaitIdle(ctx) {
		if !strings.Contains(err.Error(), `"picky" failed`) {
			w.Fatal(err)
		}
		_, err = letters.Discard(ctx, deadletter.Matching(deadletter.Filter{Consumer: "picky"}), deadletter.Options{Actor: "test", Reason: "test"})
		livetest.Check(w, err)
	}
	if w.program.Snapshots {
		livetest.Check(w, w.app.members.Snapshots().Drain(ctx))
	}
}

// analyze gathers the statistics of all tables outside the catalog.
func (w *erasureWorld) analyze() {
	livetest.Exec(w, w.super, livetest.QueryValue[string](w, w.super, `
SELECT 'ANALYZE ' || string_agg(oid::regclass::text, ', ') FROM pg_class
 WHERE relkind IN ('r', 'p') AND NOT relispartition AND relpersistence = 'p' AND oid >= 16384`))
}

// condemn notes an erasure in the model, and returns its request.
func (w *erasureWorld) condemn(p *erasurePerson, kind erasureKind) erasure.Request {
	r := erasure.Request{Tenant: p.tenant, Actor: "test", Reason: "test"}
	p.erased = kind
	switch kind {
	case erasureOfSubject:
		r.Subject = p.id
	case erasureOfStream:
		r.Stream = erasureType.Stream(p.id).InTenant(p.tenant).String()
	case erasureOfTenant:
		r.DeleteTenant = true
		livetest.Check(w, w.app.Tenants().Suspend(w.Context(), p.tenant, "test", "test"))
		delete(w.tenants, w.tenants[true] == p.tenant)
		for _, other := range w.people {
			if other.tenant == p.tenant {
				other.erased = kind
			}
		}
	}
	return r
}

// erase runs the erasures of condemned people at the same time.
func (w *erasureWorld) erase(people ...*erasurePerson) {
	statuses, errs := make([]erasure.Status, len(people)), make([]error, len(people))
	var wg sync.WaitGroup
	for i, p := range people {
		ctx := w.contextOf(p)
		wg.Go(func() {
			switch p.erased {
			case erasureOfSubject:
				statuses[i], errs[i] = w.app.Forget(ctx, p.id, "test", "test")
			case erasureOfStream:
				statuses[i], errs[i] = w.app.DeleteStream(ctx, erasureType.Stream(p.id), "test", "test")
			case erasureOfTenant:
				statuses[i], errs[i] = w.app.Tenants().Delete(ctx, p.tenant, "test", "test")
			}
		})
	}
	wg.Wait()
	for i, p := range people {
		if s := statuses[i]; !errors.Is(errs[i], daybook.ErrFinding) || len(s.Unchecked)+len(s.NotErased) == 0 {
			livetest.Check(w, errs[i]) // only a reported remainder may fail an erasure
		}
		for _, other := range w.people {
			if other == p || p.erased == erasureOfTenant && other.tenant == p.tenant {
				other.reported = strings.Join(statuses[i].Unchecked, "\n")
			}
		}
	}
}
