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
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	inventory "github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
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
	// Card deliberately has no privacy tags, because aggregate states and view rows do not need them.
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
	cardEvents = eventstore.NewCatalog(eventstore.TypeOf[Enrolled]("card.enrolled"))
	cardType   = aggregate.Define("card", Card.Evolve, cardEvents)
)

func emailOf(person string) string { return "PII-7f3a-" + person + "@example.com" }

func cardView(name string, version int, inline bool) projection.View[string, Card] {
	return projection.View[string, Card]{Name: name, Version: version, CompatibleWith: version - 1, Inline: inline, Events: cardEvents, Folds: []projection.Fold[string, Card]{
		projection.On(projection.ByStream, foldCard),
	}}
}

func foldCard(c Card, e projection.Event[Enrolled]) Card { return c.Evolve(e.Payload) }

// mailingList returns a projection that copies email addresses to a table with the given name.
func mailingList(name string, declareTables, withOnForget bool) projection.Projection {
	p := projection.Projection{
		Name: name, Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: cardEvents,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE "+name+" (person text, email text)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[Enrolled]) error {
			projection.Queue(ctx, "INSERT INTO "+name+" VALUES ($1, $2)", e.Payload.Person, e.Payload.Email)
			return nil
		})},
	}
	if declareTables {
		p.Tables = []string{name}
	}
	if withOnForget {
		p.OnForget = func(ctx context.Context, _ pgx.Tx, subject string) error {
			projection.Queue(ctx, "DELETE FROM "+name+" WHERE person = $1", subject)
			return nil
		}
	}
	return p
}

// privacyFixture is a test database with an encryption keyset.
type privacyFixture struct {
	*testing.T
	pool   *pgxpool.Pool
	keyset string
}

func newPrivacyFixture(t *testing.T) privacyFixture {
	c := privacyFixture{t, pgtest.New(t), filepath.Join(t.TempDir(), "keyset.json")}
	livetest.Check(t, privacy.AddLocalKey(c.keyset))
	return c
}

// Write receives the Apps' log. It fails the test if the log contains Ann's address, because logs cannot be erased.
func (fx privacyFixture) Write(line []byte) (int, error) {
	if strings.Contains(string(line), emailOf("ann")) {
		fx.Errorf("the log has an address: %s", line)
	}
	return fx.Output().Write(line)
}

// cardApp is an App with the card aggregate and its commands.
type cardApp struct {
	*daybook.App
	cards *aggregate.Repository[Card, Enrolled]
}

func (fx privacyFixture) newApp(projections ...projection.Definition) cardApp {
	app := daybook.New(fx.pool, daybook.Config{
		Privacy: privacy.Config{KMS: privacy.LocalKeyset(fx.keyset)}, Logger: slog.New(slog.NewTextHandler(fx, nil)),
		Projections: projection.Config{Attempts: 1},
		MaxConns:    26, // lets four appends wait for a lock on the server
	})
	fx.Cleanup(app.Close)
	cards := daybook.Aggregate(app, cardType, app.Snapshots(snapshot.Every(1)), aggregate.WithCache(1<<20))
	daybook.Command(app, "card.enrol", cards, Enrol.Decide)
	daybook.Command(app, "card.greet", cards, Greet.Decide)
	app.Project(projections...)
	return cardApp{app, cards}
}

func (fx privacyFixture) start(app cardApp) cardApp {
	livetest.Check(fx, app.Migrate(fx.Context()))
	livetest.Start(fx, func(ctx context.Context) error { return app.Run(ctx) })
	return app
}

// longContext returns a context whose timeout is long enough for an erasure on a slow machine.
func (fx privacyFixture) longContext() context.Context {
	ctx, cancel := context.WithTimeout(fx.Context(), 2*time.Minute)
	fx.Cleanup(cancel)
	return ctx
}

// enrol creates a card and its snapshot for each person. The card's ID deliberately differs from the data subject.
func (fx privacyFixture) enrol(app cardApp, people ...string) {
	for _, person := range people {
		_, err := app.Send(fx.Context(), "of-"+person, Enrol{person, emailOf(person)})
		livetest.Check(fx, errors.Join(err, app.cards.Snapshots().Rebuild(fx.Context(), "of-"+person)))
	}
}

func (fx privacyFixture) forget(app cardApp, person string) erasure.Status {
	fx.Helper()
	status, err := app.Forget(fx.longContext(), person, "support", "ticket 7")
	wantErrorForRemains(fx.T, status, err)
	return status
}

// wantErrorForRemains requires ErrFinding if a completed erasure has a proven remainder, and otherwise no error.
func wantErrorForRemains(t *testing.T, status erasure.Status, err error) {
	t.Helper()
	if !slices.ContainsFunc(status.Findings(), finding.Stops) {
		livetest.Check(t, err)
	} else if !errors.Is(err, daybook.ErrFinding) || status.CompletedAt.IsZero() {
		t.Fatalf("got %v and the status %+v, want a completed erasure and ErrFinding", err, status)
	}
}

// awaitPending waits until an erasure lists a pending step that contains text. It polls, so it can miss a step that is
// pending only briefly.
func (fx privacyFixture) awaitPending(text string) {
	fx.Helper()
	var last string
	livetest.Eventually(fx, "an erasure reports "+text, func() bool {
		for s, err := range erasing.New(fx.pool, "").All(fx.Context()) {
			livetest.Check(fx, err)
			last = strings.Join(s.Pending, "; ")
		}
		return strings.Contains(last, text)
	}, func() string { return last })
}

func (fx privacyFixture) awaitErasures() {
	fx.Helper()
	livetest.Until(fx, fx.pool, "the workers finish the erasures", "SELECT bool_and(completed_at IS NOT NULL) FROM daybook.erasures")
}

func (fx privacyFixture) wantCard(app cardApp, person string, want Card) {
	fx.Helper()
	if got, err := app.cards.Load(fx.Context(), "of-"+person); err != nil || got.State != want {
		fx.Errorf("card of %s: %+v, %v, want %+v", person, got.State, err, want)
	}
}

// runPGClient runs a PostgreSQL client program on the database and returns its output.
func (fx privacyFixture) runPGClient(program string, args ...string) string {
	fx.Helper()
	found, err := pgserver.FindBinaries(fx.Context())
	livetest.Check(fx, err)
	out, err := exec.CommandContext(fx.Context(), filepath.Join(found[0].Dir, program), append(args, "--dbname="+pgtest.URL(fx.pool))...).CombinedOutput()
	if err != nil {
		fx.Fatalf("%s: %v\n%s", program, err, out)
	}
	return string(out)
}

// dumpTables returns the rows of all tables in the format of pg_dump.
func (fx privacyFixture) dumpTables() string {
	var dump strings.Builder
	for _, table := range livetest.QueryColumn[string](fx, fx.pool, `
SELECT format('COPY %s.%I (%s)', relnamespace::regnamespace, relname, string_agg(quote_ident(attname), ', '))
  FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
 WHERE relkind = 'r' AND attnum > 0 AND NOT attisdropped AND attgenerated = '' AND relnamespace::regnamespace::text NOT IN ('pg_catalog', 'information_schema')
 GROUP BY relnamespace, relname`) {
		dump.WriteString(table + " FROM stdin;\n")
		livetest.Check(fx, fx.pool.AcquireFunc(fx.Context(), func(conn *pgxpool.Conn) error {
			_, err := conn.Conn().PgConn().CopyTo(fx.Context(), &dump, table+" TO stdout")
			return err
		}))
	}
	return dump.String()
}

var copyStatement = regexp.MustCompile(`^COPY \S+\.(\S+?)(?:_\d+)? \((.*)\) FROM stdin;`)

// columnsWithEmail returns the columns of a dump that contain the person's email address, as text or in hexadecimal.
func columnsWithEmail(dump, person string) []string {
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

// wantDeclared checks the inventory against the columns from which op has removed a value.
func (fx privacyFixture) wantDeclared(op inventory.Operation, columns []string) {
	fx.Helper()
	for _, table := range inventory.Tables() {
		for _, name := range columns {
			column, inTable := strings.CutPrefix(name, table.Name+".")
			if !inTable {
				continue
			}
			if !slices.Contains(table.Columns.Of(inventory.Payload, inventory.ErrorText), column) {
				fx.Errorf("%s had a value of the application: declare it as Payload or ErrorText", name)
			}
			if action := table.Treatment(op).Action; action != inventory.Deleted && action != inventory.Redacted {
				fx.Errorf("%s has removed a value from %s, but the inventory says %q", op, name, action)
			}
		}
	}
}

// wantEmailIn checks that the person's email address occurs in exactly the given space-separated columns of a dump.
func (fx privacyFixture) wantEmailIn(dump, person, columns string) {
	fx.Helper()
	if got, want := columnsWithEmail(dump, person), slices.Sorted(strings.FieldsSeq(columns)); !slices.Equal(got, want) {
		fx.Errorf("the address of %s is in\n%v, want\n%v", person, got, want)
	}
}
