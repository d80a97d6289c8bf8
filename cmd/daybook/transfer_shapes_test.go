package main

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/ops/transfer"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

type (
	purseOpened struct {
		Owner string `json:"owner_id"`
		Home  struct{ City string }
		Grade purseGrade
	}
	purseFilled struct{ Cents int64 }
	purseNoted  struct{ Text string }
	coinMinted  struct{ Year int }
	rateSet     struct{ Rate int }
	purseGrade  struct{ text string }
)

func (g purseGrade) MarshalText() ([]byte, error) { return []byte(g.text), nil }

func (g *purseGrade) UnmarshalText(text []byte) error {
	g.text = string(text)
	return nil
}

var (
	purseType = aggregate.Define("purse", func(n int, _ any) int { return n + 1 }, eventstore.NewCatalog(
		eventstore.TypeOf[purseOpened]("purse.opened", eventstore.RenamedFrom("PurseOpened")),
		eventstore.TypeOf[purseFilled]("purse.filled"),
		eventstore.TypeOf[purseNoted]("purse.noted", eventstore.RenameField(1, "Note", "Text"), eventstore.DropField(1, "Fax")),
		eventstore.Retired("purse.gone")))
	coinType  = aggregate.Define("coin", func(n int, _ any) int { return n + 1 }, eventstore.NewCatalog(eventstore.TypeOf[coinMinted]("coin.minted")))
	ratesView = projection.View[string, rateSet]{
		Name: "rates", Version: 1, Events: eventstore.NewCatalog(eventstore.TypeOf[rateSet]("rate.set")),
		Folds: []projection.Fold[string, rateSet]{
			projection.On(projection.ByStream, func(_ rateSet, e projection.Event[rateSet]) rateSet { return e.Payload }),
		},
	}
)

// migratePurses runs the check at startup, as a new process does.
func (s transferStore) migratePurses(allowDataLoss ...string) error {
	app := daybook.New(s.pool, daybook.Config{AllowDataLoss: allowDataLoss, Logger: slog.New(slog.DiscardHandler)})
	defer app.Close()
	daybook.Aggregate(app, purseType)
	daybook.Aggregate(app, coinType)
	app.Project(ratesView)
	return app.Migrate(s.t.Context())
}

func newPurseStore(t *testing.T, allowDataLoss ...string) transferStore {
	s := newTransferStore(t)
	livetest.Check(t, s.migratePurses(allowDataLoss...))
	return s
}

func eventLine(stream, eventType, data string, fields ...string) string {
	return fmt.Sprintf(`{"stream":%q,"type":%q,%s}`+"\n", stream, eventType, strings.Join(append(fields, `"data":`+data), ","))
}

func binaryLine(contentType, data string) string {
	return fmt.Sprintf(`{"stream":"purse-1","type":"purse.filled","content_type":%q,"data_base64":%q}`+"\n", contentType, base64.StdEncoding.EncodeToString([]byte(data)))
}

func (s transferStore) importResult(file string, flags ...string) (r transfer.ImportResult) {
	s.t.Helper()
	livetest.Check(s.t, json.Unmarshal([]byte(s.run(file, append([]string{"import", "-", "--json"}, flags...)...)), &r))
	return r
}

func TestImportRefusesAMisnamedField(t *testing.T) {
	t.Parallel()
	got := newPurseStore(t).fail(eventLine("purse-1", "purse.filled", `{"amount":500}`), "import", "-", "--dry-run")
	wantContains(t, got, `line 1: stream "purse-1"`, `type "purse.filled"`, `has no field "amount", only ["Cents"]: rename`, "--skip-shape-check", "nothing was stored")
}

func TestImportRefusesWhatTheNextStartRefuses(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	good := eventLine("purse-1", "purse.filled", `{"Cents":1}`)
	for _, c := range []struct{ line, want string }{
		{eventLine("purse-1", "purse.filled", `{"Cents":1,"Memo":"SECRET"}`), `no field "Memo", only ["Cents"]`},
		{eventLine("purse-1", "purse.filled", `{"Cents":"SECRET"}`), `fits int64 in field "Cents"`},
		{eventLine("purse-1", "purse.filled", `"SECRET"`), `with the fields ["Cents"], needs a payload that fits struct`},
		{eventLine("purse-1", "PurseOpened", `{"Home":{"City":"a","Zip":"SECRET"}}`), `no field "Home.Zip", only ["City"]`},
		{eventLine("purse-1", "purse.opened", `{"Home":{"SECRET@example.com":"a"}}`), `no field "Home.<stored name>"`},
		{eventLine("purse-1", "purse.noted", `{"Note":"SECRET"}`, `"schema_version":2`), `no field "Note", only ["Text"]`},
		{binaryLine("application/msgpack", "\x81\xa5cents\x01"), `no field "cents"`},
		{eventLine("purse-1", "coin.minted", `{"Year":1}`), `type "coin.minted" belongs to aggregate coin, and not to aggregate purse`},
		{eventLine("purse-1", "purse.filed", `{"Cents":1}`), `type "purse.filed" in schema version 1 is unknown to aggregate purse`},
		{eventLine("purse-1", "purse.filled", `{"Cents":1}`, `"schema_version":2`), `in schema version 2 is unknown to aggregate purse`},
		{binaryLine("text/plain", "SECRET"), `is not read as "text/plain"`},
		{eventLine("rate-1", "rate.set", `{"Rate":"SECRET"}`), `in projection rates, type "rate.set"`},
		{eventLine("rate-1", "rate.set", `{"Percent":3}`), `no field "Percent", only ["Rate"]`},
	} {
		s := newPurseStore(t)
		got := s.fail(good+c.line+c.line, "import", "-")
		if !strings.HasPrefix(got, "line 2: ") || !strings.Contains(got, c.want) || strings.Contains(got, "SECRET") || strings.Contains(got, "line 3") {
			t.Errorf("%s: got %q, want only line 2 and %q, without a value", c.line, got, c.want)
		}
		wantContains(t, s.run(good+c.line, "import", "-", "--skip-shape-check"), "will refuse or misread these events: line 2", "Imported 2 events")
		if err := s.migratePurses(); !errors.Is(err, shape.ErrIncompatible) {
			t.Errorf("%s: the next start returned %v, want a refusal", c.line, err)
		}
		wantContains(t, s.run(good+c.line, "import", "-"), "skipped 2")
	}
}

func TestImportAcceptsWhatTheNextStartAccepts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newPurseStore(t)
	r := s.importResult(eventLine("purse-1", "PurseOpened", `{"OWNER_ID":"a","Home":{"city":""},"Grade":"b"}`) +
		eventLine("purse-1", "purse.filled", `{"cents":1}`) + eventLine("purse-1", "purse.filled", `{"Cents":0}`) + binaryLine("application/msgpack", "\x81\xa5Cents\x01") +
		eventLine("purse-1", "purse.noted", `{"Note":"a","Fax":{"b":1}}`) + eventLine("purse-1", "purse.gone", `7`) +
		eventLine("rate-1", "rate.set", `{"Rate":1,"Source":"a view need not read it"}`))
	if r.Imported != 7 || r.UnknownTypes != nil || r.Misfits != nil || !reflect.DeepEqual(r.OwnDecoders, []string{"text main.purseGrade"}) {
		t.Errorf("got %+v, want 7 events with only the grade unchecked", r)
	}
	s.run(eventLine("rate-2", "rate.set", `{"Percent":3}`), "import", "-") // a stored event has Rate
	livetest.Check(t, s.migratePurses())

	s = newPurseStore(t, "purse.filled", "purse.lost")
	out := s.run(eventLine("purse-1", "purse.filled", `{"amount":1}`)+eventLine("purse-1", "purse.lost", `{}`), "import", "-")
	if strings.Contains(out, "Warning") {
		t.Errorf("got %q, want no warning for types in AllowDataLoss", out)
	}
	livetest.Check(t, s.migratePurses("purse.filled", "purse.lost"))
}

func TestImportNamesUnknownTypesAndCategories(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	file := eventLine("Purse-1", "purse.seen", `{}`) + eventLine("Purse-2", "purse.seen", `{}`) + eventLine("visit-1", "visit.made", `{}`)
	wantContains(t, newTransferStore(t).run(file, "import", "-", "--dry-run"), "no category could be checked", `Type "visit.made" has no recorded shape`)

	s := newPurseStore(t)
	want := shapecheck.ImportReport{
		UnknownCategories: []shapecheck.UnknownCategory{{Category: "Purse", Line: 1, Nearest: "purse"}, {Category: "visit", Line: 3}},
		UnknownTypes:      []shapecheck.UnknownType{{Type: "purse.seen", SchemaVersion: 1, Line: 1}, {Type: "visit.made", SchemaVersion: 1, Line: 3}},
	}
	if got := s.importResult(file, "--dry-run").ImportReport; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	var early string
	before := s.content()
	_, err := s.execute(t.Context(), strings.NewReader(file), writerFunc(func(p []byte) (int, error) {
		if s.content() == before {
			early += string(p)
		}
		return len(p), nil
	}), "import", "-", "--json")
	livetest.Check(t, err)
	wantContains(t, early, `no aggregate loads the category "Purse" (line 1)`, `Did you mean "purse"?`)
	livetest.Check(t, s.migratePurses())
}

func TestImportCopiesAStoreThatStarts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	source := newPurseStore(t)
	_, err := livetest.Store(t, source.pool, pgstore.Config{}).Append(t.Context(), eventstore.To(eventstore.NewStreamID("purse", "1"), eventstore.AnyVersion,
		eventstore.EventData{Type: "purse.filled", ContentType: "application/json", Data: []byte(`{"Cents":1,"Memo":"of a release that was rolled back"}`)}))
	livetest.Check(t, err)
	livetest.Check(t, source.migratePurses())
	file := source.run("", "export")
	wantContains(t, newPurseStore(t).run(file, "import", "-"), `no field "Memo"`, "Imported 1 event")
	// This release has never started on the source.
	wantContains(t, newPurseStore(t, "purse.noted").fail(file, "import", "-"), `no field "Memo"`)
}

func TestImportChecksOnlyByTheRecordOfThisRelease(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s, file := newPurseStore(t), eventLine("purse-1", "purse.filled", `{"amount":500}`)
	livetest.Exec(t, s.pool, `UPDATE daybook.shapes SET record = record - 'reading'`) // as an earlier release saves it
	if out := s.run(file, "import", "-", "--dry-run"); !strings.Contains(out, `Type "purse.filled" has no recorded shape`) || strings.Contains(out, "Warning") {
		t.Errorf("got %q, want an unchecked type and no warning", out)
	}
	livetest.Check(t, s.migratePurses())
	wantContains(t, s.fail(file, "import", "-"), `no field "amount"`)
}

func TestImportInGoWarnsOfWhatTheNextStartRefuses(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var log strings.Builder
	store := livetest.Store(t, newPurseStore(t).pool, pgstore.Config{Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))})
	for i, c := range []struct{ eventType, data, want string }{
		{"purse.filled", `{"Cents":1}`, ""}, {"purse.filled", `{"amount":"SECRET"}`, `has no field \"amount\"`}, {"Filled", `{}`, `type \"Filled\" in schema version 1 is unknown`},
	} {
		e := eventstore.RecordedEvent{Stream: eventstore.NewStreamID("purse", "1"), Version: eventstore.Version(i + 1), RecordedAt: time.Now()}
		e.EventData = eventstore.EventData{ID: uuid.New(), Type: c.eventType, ContentType: "application/json", Data: []byte(c.data)}
		r, err := store.Import(t.Context(), func(yield func(eventstore.RecordedEvent, error) bool) { yield(e, nil) }, pgstore.ImportConfig{})
		if got := log.String(); err != nil || r.Imported != 1 || !strings.Contains(got, c.want) || (got == "") != (c.want == "") || strings.Contains(got, "SECRET") {
			t.Errorf("%s: got %+v, %v and the log %q, want one event and %q", c.data, r, err, got, c.want)
		}
	}
}

func TestImportNamesTheTagsThatItDelays(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type signedUp struct {
		Email string
	}
	s := newTransferStore(t)
	events := eventstore.NewCatalog(eventstore.TypeOf[signedUp]("user.signed_up", eventstore.Claims(eventstore.UniqueKey{Name: "email"}, func(e signedUp) string { return e.Email })))
	livetest.Check(t, apptest.New(t, s.pool, func(app *daybook.App) {
		daybook.Aggregate(app, aggregate.Define("user", func(n int, _ signedUp) int { return n + 1 }, events))
	}).Migrate(t.Context()))
	wantContains(t, s.run(eventLine("user-1", "user.signed_up", `{"Email":"a"}`), "import", "-", "--dry-run"), "until the workers have tagged the last: email.")
	if r := s.importResult(eventLine("visit-1", "visit.made", `{}`)); r.TagsNotReady != nil {
		t.Errorf("got the tags %q for an event without any", r.TagsNotReady)
	}
}
