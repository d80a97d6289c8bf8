package e2e_test

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/snapshot"
)

type (
	Enrolled struct {
		Person string `privacy:"subject"`
		Email  string `privacy:"personal"`
	}
	Enrol Enrolled
	Greet Enrolled
	// Card is untagged on purpose: states and views need no tags.
	Card struct {
		Email  string
		Visits int
	}
)

func (c Card) Evolve(e Enrolled) Card           { return Card{e.Email, c.Visits + 1} }
func (c Enrol) Decide(Card) ([]Enrolled, error) { return []Enrolled{Enrolled(c)}, nil }
func (c Greet) Decide(Card) ([]Enrolled, error) {
	return nil, fmt.Errorf("%q bounces %s", c.Email, strings.Repeat("é", 150))
}

var (
	clubEvents = eventstore.NewCatalog(eventstore.TypeOf[Enrolled]("card.enrolled"))
	cardType   = aggregate.Define("card", Card.Evolve, clubEvents)
)

func emailOf(person string) string { return "PII-7f3a-" + person + "@example.com" }

func cardView(name string, version int, inline bool) projection.View[string, Card] {
	return projection.View[string, Card]{Name: name, Version: version, Inline: inline, Events: clubEvents, Folds: []projection.Fold[string, Card]{
		projection.On(projection.ByStream, foldCard),
	}}
}

func foldCard(c Card, e projection.Event[Enrolled]) Card { return c.Evolve(e.Payload) }

// mailingList copies addresses to a table of its name.
func mailingList(name string, tables, callback bool) projection.Projection {
	p := projection.Projection{
		Name: name, Version: 1, Events: clubEvents,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE "+name+" (person text, email text)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[Enrolled]) error {
			projection.Queue(ctx, "INSERT INTO "+name+" VALUES ($1, $2)", e.Payload.Person, e.Payload.Email)
			return nil
		})},
	}
	if tables {
		p.Tables = []string{name}
	}
	if callback {
		p.OnForget = func(ctx context.Context, _ pgx.Tx, subject string) error {
			projection.Queue(ctx, "DELETE FROM "+name+" WHERE person = $1", subject)
			return nil
		}
	}
	return p
}

// club is a database with a keyset.
type club struct {
	*testing.T
	pool   *pgxpool.Pool
	keyset string
}

func newClub(t *testing.T) club {
	c := club{t, postgrestest.New(t), filepath.Join(t.TempDir(), "keyset.json")}
	livetest.Check(t, privacy.AddLocalKey(c.keyset))
	return c
}

// Write receives the log, which no erasure can reach.
func (c club) Write(line []byte) (int, error) {
	if strings.Contains(string(line), emailOf("ann")) {
		c.Errorf("the log has an address: %s", line)
	}
	return c.Output().Write(line)
}

type clubApp struct {
	*daybook.App
	cards *aggregate.Repository[Card, Enrolled]
}

func (c club) app(projections ...projection.Definition) clubApp {
	app := daybook.New(c.pool, daybook.Config{
		Privacy: privacy.Config{KMS: privacy.LocalKeyset(c.keyset)}, Logger: slog.New(slog.NewTextHandler(c, nil)),
		Projections: projection.Config{Attempts: 1},
	})
	c.Cleanup(app.Close)
	cards := daybook.Aggregate(app, cardType, app.Snapshots(snapshot.Every(1)), aggregate.WithCache(1<<20))
	daybook.Command(app, "card.enrol", cards, Enrol.Decide)
	daybook.Command(app, "card.greet", cards, Greet.Decide)
	app.Project(projections...)
	return clubApp{app, cards}
}

func (c club) start(app clubApp) clubApp {
	livetest.Check(c, app.Migrate(c.Context()))
	livetest.Start(c, func(ctx context.Context) error { return app.Run(ctx) })
	return app
}

func (c club) patient() context.Context {
	ctx, cancel := context.WithTimeout(c.Context(), 2*time.Minute)
	c.Cleanup(cancel)
	return ctx
}

// enrol gives each person a card whose ID differs from the subject.
func (c club) enrol(app clubApp, people ...string) {
	for _, person := range people {
		_, err := app.Send(c.Context(), "of-"+person, Enrol{person, emailOf(person)})
		livetest.Check(c, errors.Join(err, app.cards.Snapshots().Rebuild(c.Context(), "of-"+person)))
	}
}

func (c club) forget(app clubApp, person string) erasure.Status {
	c.Helper()
	status, err := app.Forget(c.patient(), person, "support", "ticket 7")
	livetest.Check(c, err)
	return status
}

// awaitPending waits until an erasure reports text. The cause must last.
func (c club) awaitPending(text string) {
	c.Helper()
	var last string
	livetest.Eventually(c, "an erasure reports "+text, func() bool {
		for s, err := range erasure.New(c.pool, "").All(c.Context()) {
			livetest.Check(c, err)
			last = strings.Join(s.Pending, "; ")
		}
		return strings.Contains(last, text)
	}, func() string { return last })
}

func (c club) awaitErasures() {
	c.Helper()
	livetest.Until(c, c.pool, "the workers finish the erasures", "SELECT bool_and(completed_at IS NOT NULL) FROM daybook.erasures")
}

func (c club) wantCard(app clubApp, person string, want Card) {
	c.Helper()
	if got, err := app.cards.Load(c.Context(), "of-"+person); err != nil || got.State != want {
		c.Errorf("card of %s: %+v, %v, want %+v", person, got.State, err, want)
	}
}

// client runs a PostgreSQL client program on the database.
func (c club) client(program string, args ...string) string {
	c.Helper()
	found, err := pgserver.FindBinaries(c.Context())
	livetest.Check(c, err)
	out, err := exec.CommandContext(c.Context(), filepath.Join(found[0].Dir, program), append(args, "--dbname="+postgrestest.URL(c.pool))...).CombinedOutput()
	if err != nil {
		c.Fatalf("%s: %v\n%s", program, err, out)
	}
	return string(out)
}

// copyTables returns the rows of all tables in the format of pg_dump.
func (c club) copyTables() string {
	var dump strings.Builder
	for _, table := range livetest.QueryColumn[string](c, c.pool, `
SELECT format('COPY %s.%I (%s)', relnamespace::regnamespace, relname, string_agg(quote_ident(attname), ', '))
  FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
 WHERE relkind = 'r' AND attnum > 0 AND NOT attisdropped AND relnamespace::regnamespace::text NOT IN ('pg_catalog', 'information_schema')
 GROUP BY relnamespace, relname`) {
		dump.WriteString(table + " FROM stdin;\n")
		livetest.Check(c, c.pool.AcquireFunc(c.Context(), func(conn *pgxpool.Conn) error {
			_, err := conn.Conn().PgConn().CopyTo(c.Context(), &dump, table+" TO stdout")
			return err
		}))
	}
	return dump.String()
}

var copyStatement = regexp.MustCompile(`^COPY \S+\.(\S+?)(?:_\d+)? \((.*)\) FROM stdin;`)

// leaks lists the columns in which a dump has the person's address, as text or hex.
func leaks(dump, person string) []string {
	found, table, columns := map[string]bool{}, "", []string{""}
	for line := range strings.Lines(dump) {
		if m := copyStatement.FindStringSubmatch(line); m != nil {
			table, columns = m[1], strings.Split(m[2], ", ")
		}
		for i, value := range strings.SplitN(line, "\t", len(columns)) {
			if strings.Contains(value, emailOf(person)) || strings.Contains(value, hex.EncodeToString([]byte(emailOf(person)))) {
				found[table+"."+columns[i]] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(found))
}

func (c club) wantLeaks(dump, person, columns string) {
	c.Helper()
	if got, want := leaks(dump, person), slices.Sorted(strings.FieldsSeq(columns)); !slices.Equal(got, want) {
		c.Errorf("the address of %s is in\n%v, want\n%v", person, got, want)
	}
}
