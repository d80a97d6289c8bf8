package laws

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

type (
	// erasureJoined has a personal field of each shape. Only a deletion removes Note.
	erasureJoined struct {
		Person  string            `privacy:"subject"`
		Name    string            `privacy:"personal"`
		Pointer *string           `privacy:"personal"`
		List    []string          `privacy:"personal"`
		Map     map[string]string `privacy:"personal"`
		Bytes   []byte            `privacy:"personal"`
		Note    string
		Poison  bool
	}
	erasureJoin erasureJoined
	// erasureCreate is erasureJoin with an ID from the server.
	erasureCreate erasureJoined
	// erasureAsk is refused with a text that quotes the state.
	erasureAsk     struct{}
	erasureWelcome struct {
		Person string `privacy:"subject"`
		Name   string `privacy:"personal"`
	}
	erasureMember struct {
		Name, Note string
		Words      []string
		Raw        []byte
	}
)

func (e erasureJoined) secret() string {
	text := e.Name + strings.Join(e.List, "") + e.Map["name"] + string(e.Bytes)
	if e.Pointer != nil {
		text += *e.Pointer
	}
	return text
}

func (erasureMember) Evolve(e erasureJoined) erasureMember {
	return erasureMember{Name: e.secret(), Note: e.Note, Words: []string{e.secret()}, Raw: []byte(e.secret())}
}

var (
	errErasureAsked = errors.New("no answer")
	erasureEvents   = eventstore.NewCatalog(eventstore.TypeOf[erasureJoined]("member.joined"))
	erasureType     = aggregate.Define("member", erasureMember.Evolve, erasureEvents)
)

// erasureRole is the database role of a program.
type erasureRole string

const (
	erasureAsOwner     erasureRole = "owner"
	erasureAsWorker    erasureRole = "worker"
	erasureAsSuperuser erasureRole = "superuser"
)

type erasureView struct{ Inline, Search, State, Mirror bool }

// erasureHandlers is a handler projection. Without Tables, it writes a table that its Setup has not created.
type erasureHandlers struct{ Tables, OnForget, Partitioned, Expression, Extended bool }

// erasureProgram is passed to a child process as JSON.
type erasureProgram struct {
	Role                      erasureRole
	Tenants                   bool
	Snapshots, Cache          bool
	Saga, Outbox, DeadLetters bool
	EventTable                bool
	Results                   bool // a command that adds a member returns its event
	Calls, TagsCalls          bool // see erasureAddCalls
	Views                     []erasureView
	Handlers                  []erasureHandlers
	Version                   int // of the views
	ViewInterval              time.Duration
	Keyset                    string

	extend func(erasureApp) // registers what only one test needs; a child process lacks it
}

func erasureDrawProgram(t *rapid.T) erasureProgram {
	flag := func(name string) bool { return rapid.Bool().Draw(t, name) }
	p := erasureProgram{
		Role:    rapid.SampledFrom([]erasureRole{erasureAsOwner, erasureAsWorker, erasureAsSuperuser}).Draw(t, "role"),
		Tenants: flag("tenants"), Snapshots: flag("snapshots"), Cache: flag("cache"), Saga: flag("saga"),
		Outbox: flag("outbox"), DeadLetters: flag("dead letters"), EventTable: flag("event table"),
		Views:    rapid.SliceOfN(rapid.Make[erasureView](), 1, 2).Draw(t, "views"),
		Handlers: rapid.SliceOfN(rapid.Make[erasureHandlers](), 0, 2).Draw(t, "handlers"),
		Version:  1,
	}
	p.ViewInterval = drawViewInterval(t)
	p.Results = flag("results")
	// A worker's rebuild of handlers would wait for the owner.
	p.EventTable = p.EventTable && p.Role != erasureAsWorker
	p.Calls = !p.EventTable && flag("calls") // a new tag needs a new version of an event table
	p.TagsCalls = p.Calls && flag("tagged calls")
	for i := range p.Handlers {
		h := &p.Handlers[i]
		h.Tables = h.Tables && p.Role != erasureAsWorker
		h.OnForget = h.OnForget || !h.Tables
	}
	return p
}

func (h erasureHandlers) name(i int) string {
	if h.Tables {
		return fmt.Sprint("list", i)
	}
	return fmt.Sprint("loose", i)
}

func (h erasureHandlers) ddl(name string) string {
	sql := "CREATE TABLE @ (tenant text NOT NULL, person text NOT NULL, name text, note text, part int NOT NULL)"
	if h.Partitioned {
		sql += " PARTITION BY LIST (part); CREATE TABLE @_rows PARTITION OF @ FOR VALUES IN (7)"
	}
	if h.Expression {
		sql += "; CREATE INDEX ON @ (lower(name))"
	}
	if h.Extended {
		sql += "; CREATE STATISTICS @_pairs ON name, note, lower(name) FROM @"
	}
	return strings.ReplaceAll(sql, "@", name)
}

func (h erasureHandlers) projection(name string) projection.Projection {
	insert := func(ctx context.Context, tx pgx.Tx, e projection.Event[erasureJoined]) error {
		_, err := tx.Exec(ctx, "INSERT INTO "+name+" VALUES ($1, $2, $3, $4, 7)", e.Metadata.Tenant, e.Payload.Person, e.Payload.secret(), e.Payload.Note)
		return err
	}
	p := projection.Projection{Name: name, Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: erasureEvents, Handlers: []projection.Handler{projection.Handle(insert)}}
	if h.Tables {
		p.Tables = []string{name}
		p.Setup = func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, h.ddl(name))
			return err
		}
	}
	if h.OnForget {
		p.OnForget = func(ctx context.Context, _ pgx.Tx, subject string) error {
			projection.Queue(ctx, "DELETE FROM "+name+" WHERE person = $1", subject)
			return nil
		}
	}
	return p
}

func (v erasureView) view(name string, version int) projection.View[string, erasureMember] {
	view := projection.View[string, erasureMember]{Name: name, Version: version, CompatibleWith: version - 1, Inline: v.Inline}
	if v.State {
		view.Folds = projection.StateOf(erasureType)
	} else {
		fold := func(m erasureMember, e projection.Event[erasureJoined]) erasureMember { return m.Evolve(e.Payload) }
		view.Events = erasureEvents
		view.Folds = []projection.Fold[string, erasureMember]{projection.On(projection.ByStream, fold)}
	}
	if v.Search {
		view.Search = []string{"name", "note"}
	}
	return view
}

// erasureTargetSQL creates the target of the mirrors. As a table, it outlasts a killed process, and the oracle searches it.
// Its statistics would be the user's duty.
const erasureTargetSQL = `
CREATE TABLE mirrored (id text PRIMARY KEY, document text);
ALTER TABLE mirrored ALTER document SET STATISTICS 0`

func erasureMirror(pool *pgxpool.Pool, view projection.View[string, erasureMember]) *projection.Mirror {
	return projection.NewMirror(view.Name, view, func(ctx context.Context, changes []projection.Change[string, erasureMember]) error {
		b := &pgx.Batch{}
		for _, c := range changes {
			b.Queue("DELETE FROM mirrored WHERE id = $1", view.Name+c.ID)
			if !c.Deleted {
				b.Queue("INSERT INTO mirrored VALUES ($1, $2)", view.Name+c.ID, fmt.Sprint(c.State))
			}
		}
		return pool.SendBatch(ctx, b).Close()
	})
}

type erasureApp struct {
	*daybook.App
	members *aggregate.Repository[erasureMember, erasureJoined]
	views   []projection.View[string, erasureMember]
	call    func(context.Context, erasureCall) error
}

func (p erasureProgram) build(pool *pgxpool.Pool) erasureApp {
	app := erasureApp{App: daybook.New(pool, daybook.Config{
		Tenants: p.Tenants, MaxConns: 8, Lease: 3 * time.Second, Logger: slog.New(slog.DiscardHandler),
		Privacy: privacy.Config{KMS: privacy.LocalKeyset(p.Keyset)}, Projections: projection.Config{Attempts: 1},
		Store: postgres.Config{ViewInterval: p.ViewInterval},
	})}
	var options []aggregate.Option
	if p.Snapshots {
		options = append(options, app.Snapshots(snapshot.Every(1)))
	}
	if p.Cache {
		options = append(options, aggregate.WithCache(1<<20))
	}
	app.members = daybook.Aggregate(app.App, erasureType, options...)
	var returns []aggregate.HandleOption
	if p.Results {
		returns = append(returns, aggregate.Returns(func(_ string, events []erasureJoined, _ erasureMember) erasureJoined { return events[0] }))
	}
	daybook.Command(app.App, "member.join", app.members, func(c erasureJoin, _ erasureMember) ([]erasureJoined, error) {
		return []erasureJoined{erasureJoined(c)}, nil
	}, returns...)
	daybook.Command(app.App, "member.create", app.members, func(c erasureCreate, _ erasureMember) ([]erasureJoined, error) {
		return []erasureJoined{erasureJoined(c)}, nil
	}, append(returns, aggregate.NewID())...)
	daybook.Command(app.App, "member.ask", app.members, func(_ erasureAsk, m erasureMember) ([]erasureJoined, error) {
		return nil, fmt.Errorf("%w from %s", errErasureAsked, m.Name)
	})
	app.addLists()
	for i, v := range p.Views {
		app.views = append(app.views, v.view(fmt.Sprint("view", i), p.Version))
		app.Project(app.views[i])
		if v.Mirror {
			app.Mirror(erasureMirror(pool, app.views[i]))
		}
	}
	for i, h := range p.Handlers {
		app.Project(h.projection(h.name(i)))
	}
	if p.EventTable {
		app.EventTable("history", 1)
	}
	if p.Outbox {
		app.Publish("members", apptest.NewRecorder())
	}
	if p.DeadLetters {
		app.Project(erasurePickyProjection())
	}
	if p.Saga {
		app.addSaga()
	}
	if p.TagsCalls {
		app.call = erasureAddCalls[erasureTaggedCall](app.App)
	} else if p.Calls {
		app.call = erasureAddCalls[erasureCall](app.App)
	}
	if p.extend != nil {
		p.extend(app)
	}
	return app
}

// erasurePickyProjection leaves dead letters whose errors quote a personal value.
func erasurePickyProjection() projection.Projection {
	return projection.Projection{
		Name: "picky", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: erasureEvents,
		OnForget: func(context.Context, pgx.Tx, string) error { return nil },
		Handlers: []projection.Handler{projection.Handle(func(_ context.Context, _ pgx.Tx, e projection.Event[erasureJoined]) error {
			if e.Payload.Poison {
				return fmt.Errorf("cannot spell %s", e.Payload.secret())
			}
			return nil
		})},
	}
}

// addSaga adds a saga whose command is refused with a text that quotes a personal value.
func (app erasureApp) addSaga() {
	daybook.Command(app.App, "member.welcome", app.members, func(c erasureWelcome, _ erasureMember) ([]erasureJoined, error) {
		return nil, fmt.Errorf("%w from %s", errErasureAsked, c.Name)
	})
	app.Sagas(saga.Define(saga.Process[erasureWelcome]{
		Name: "welcome", Version: 1, Events: erasureEvents,
		Start: saga.StartOn(func(e saga.Event[erasureJoined]) erasureWelcome {
			return erasureWelcome{e.Payload.Person, e.Payload.secret()}
		}),
		Steps: []saga.Step[erasureWelcome]{
			{Name: "greet", Pivot: true, Do: saga.Send(func(s erasureWelcome) (string, erasureWelcome) { return s.Person, s })},
		},
	}))
}
