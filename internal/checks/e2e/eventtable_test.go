package e2e_test

import (
	"context"
	"encoding/json"
	"math"
	"math/big"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// secret is a personal value that must appear in no event table.
const secret = "marker@example.com"

// tableSite runs the releases of an application with an event table on one database.
type tableSite struct {
	t    *testing.T
	pool *pgxpool.Pool
	cfg  daybook.Config
	log  livetest.LogBuffer
}

func newTableSite(t *testing.T) *tableSite {
	s := &tableSite{t: t, pool: pgtest.New(t), cfg: configWithKeyset(t)}
	s.cfg.Logger, s.cfg.Projections.Lease = s.log.Logger(), time.Second
	return s
}

// tableRelease is an App with the table "events" and the aggregate "thing".
type tableRelease struct {
	*daybook.App
	t      *testing.T
	events *eventstore.Catalog
	stop   func()
}

func registerThings(app *daybook.App, category string, events *eventstore.Catalog) {
	daybook.Aggregate(app, aggregate.Define(category, func(n int, _ any) int { return n + 1 }, events))
}

func (s *tableSite) release(version int, types ...eventstore.AnyEventType) *tableRelease {
	r := &tableRelease{App: daybook.New(s.pool, s.cfg), t: s.t, events: eventstore.NewCatalog(types...)}
	s.t.Cleanup(r.Close)
	r.EventTable("events", version)
	registerThings(r.App, "thing", r.events)
	return r
}

func (r *tableRelease) start() *tableRelease {
	r.t.Helper()
	livetest.Check(r.t, r.Migrate(r.t.Context()))
	return r.run()
}

func (r *tableRelease) run() *tableRelease {
	r.t.Helper()
	_, err := r.Open(r.t.Context())
	livetest.Check(r.t, err)
	r.stop = livetest.Start(r.t, func(ctx context.Context) error { return r.Run(ctx) })
	return r
}

// add appends payloads and encoded events to a stream.
func (r *tableRelease) add(stream string, events ...any) {
	r.t.Helper()
	category, id, _ := strings.Cut(stream, "-")
	for _, event := range events {
		data, encoded := event.(eventstore.EventData)
		if !encoded {
			var err error
			data, err = r.events.Encode(event)
			livetest.Check(r.t, err)
		}
		_, err := r.Store().Append(r.t.Context(), eventstore.Write{
			Stream: eventstore.NewStreamID(category, id), Expected: eventstore.AnyVersion, Events: []eventstore.EventData{data},
		})
		livetest.Check(r.t, err)
	}
}

func (r *tableRelease) settle() {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	livetest.Check(r.t, r.WaitIdle(ctx))
}

// wantRows compares the table with lines of the form "type payload" or "type (reason)".
func wantRows(t *testing.T, db pgsql.DB, want ...string) {
	t.Helper()
	for i, line := range want {
		if name, payload, _ := strings.Cut(line, " "); payload[0] != '(' {
			want[i] = name + " " + livetest.QueryValue[string](t, db, "SELECT $1::text::jsonb::text", payload)
		}
	}
	got := livetest.QueryColumn[string](t, db, "SELECT concat(type, ' ', payload, '(' || omitted || ')') FROM readmodels.events ORDER BY position, part")
	if !slices.Equal(got, want) {
		t.Errorf("got the rows\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if n := livetest.QueryValue[int](t, db, "SELECT count(*) FROM readmodels.events e WHERE strpos(e::text, $1) > 0", secret); n > 0 {
		t.Errorf("got %d rows with the personal value, want none", n)
	}
}

type (
	contact struct {
		Mail string `privacy:"personal"`
		Kind string
	}
	home struct{ Street string }
	// badge would reveal its personal field through its method, which the default codec ignores.
	badge struct {
		Name  string `privacy:"personal"`
		Level int
	}
	enrolled struct {
		Member string `privacy:"subject"`
		Gone   bool   `privacy:"erased"`
		Age    int    `privacy:"personal"`
		contact
		home    `privacy:"personal"`
		Nested  struct{ Inner contact }
		List    []contact
		ByName  map[string]*contact
		Pointer *contact
		Badge   badge
	}
	joinedAsJSON struct {
		Member string `privacy:"subject"`
		Mail   string `privacy:"personal"`
	}
)

func (b badge) MarshalJSON() ([]byte, error) { return json.Marshal(b.Name) }

func TestEventTableLeavesOutPersonalData(t *testing.T) {
	t.Parallel()
	s := newTableSite(t)
	r := s.release(1, eventstore.TypeOf[enrolled]("enrolled"), eventstore.TypeOf[joinedAsJSON]("joined", eventstore.EncodedAs(eventstore.JSON))).start()
	c := contact{secret, "work"}
	r.add("thing-a-1", enrolled{
		Member: "m1", Age: 41, contact: c, home: home{secret}, Nested: struct{ Inner contact }{c}, List: []contact{c},
		ByName: map[string]*contact{"a": &c, "b": nil}, Pointer: &c, Badge: badge{secret, 3},
	})
	joined, err := r.events.Encode(joinedAsJSON{"m1", secret})
	livetest.Check(t, err)
	joined.Metadata = eventstore.Metadata{Tenant: "acme", CorrelationID: "request", Actor: secret, Headers: map[string]string{"user": secret}}
	r.add("thing-a-1", joined)
	r.settle()
	if _, err := s.pool.Exec(t.Context(), "TRUNCATE events_v1.events"); !pgsql.Is(err, "DB013") {
		t.Errorf("TRUNCATE: got %v, want a refusal", err)
	}

	wantRows(t, s.pool,
		`enrolled {"Member": "m1", "Kind": "work", "Nested": {"Inner": {"Kind": "work"}}, "List": [{"Kind": "work"}],
			"ByName": {"a": {"Kind": "work"}, "b": null}, "Pointer": {"Kind": "work"}, "Badge": {"Level": 3}}`,
		`joined {"Member": "m1"}`)
	got := livetest.QueryValue[string](t, s.pool, `
SELECT concat_ws(' ', t.category, t.aggregate_id, t.tenant, t.correlation_id, t.causation_id IS NULL)
  FROM readmodels.events t JOIN daybook.events e USING (position, id, stream_id, version, type, recorded_at) WHERE type = 'joined'`)
	if want := "thing a-1 acme request t"; got != want {
		t.Errorf("got the columns %q, want %q", got, want)
	}

	// In the log, the label names the codec inside the envelope. docs/format.md gives this test for an envelope.
	if !livetest.QueryValue[bool](t, s.pool, `SELECT content_type = 'application/json' AND substr(data, 1, 7) = '\xc1444250524956' FROM daybook.events WHERE type = 'joined'`) {
		t.Error("got no envelope with the label application/json, want one")
	}
	if _, err := s.pool.Exec(t.Context(), "SELECT convert_from(data, 'UTF8')::jsonb FROM daybook.events WHERE content_type = 'application/json'"); !pgsql.Is(err, "22021") {
		t.Errorf("got %v for an envelope that is read as JSON, want an invalid byte sequence", err)
	}
	found, err := r.Findings(t.Context())
	if err != nil || len(found) > 0 {
		t.Errorf("got the findings %v and the error %v, want none", found, err)
	}
}

func TestEventTableHidesPersonalDataFromUpcasters(t *testing.T) {
	t.Parallel()
	type (
		untagged struct{ Member, Mail string }
		tagged   struct {
			Member string `privacy:"subject"`
			Mail   string `privacy:"personal"`
		}
		copied struct{ Note string }
		moved  struct {
			Member  string `privacy:"subject"`
			Contact contact
			Note    string
		}
		renamed struct {
			Member  string `privacy:"subject"`
			Address string `privacy:"personal"`
		}
	)
	upper := func(e tagged) (copied, error) { return copied{strings.ToUpper(e.Mail)}, nil }
	move := func(note func(untagged) string) eventstore.TypeOption {
		return eventstore.Upcast(1, func(e untagged) (moved, error) { return moved{e.Member, contact{Mail: e.Mail}, note(e)}, nil })
	}
	part, second := eventstore.TypeOf[tagged]("part"), eventstore.TypeOf[copied]("second")
	type whole tagged
	split := []eventstore.AnyEventType{part, second, eventstore.Split(eventstore.TypeOf[whole]("e"),
		func(e whole) ([]any, error) { return []any{tagged(e), copied{e.Mail}}, nil }, part, second)}
	one := func(t eventstore.AnyEventType) []eventstore.AnyEventType { return []eventstore.AnyEventType{t} }

	// Each case is a category with its own meaning of the name "e". It gets an encrypted event, and one from before the tag.
	cases := []struct {
		category string
		types    []eventstore.AnyEventType
		want     []string
	}{
		{"tagged", one(eventstore.TypeOf[tagged]("e")), []string{`e {"Member": "m1"}`}},
		{"renamed", one(eventstore.TypeOf[renamed]("f", eventstore.RenamedFrom("e"), eventstore.RenameField(1, "Mail", "Address"))), []string{`f {"Member": "m1"}`}},
		{"copied", one(eventstore.TypeOf[copied]("e", eventstore.Upcast(1, upper))), []string{`e {"Note": "[ERASED]"}`}},
		{
			"chained", one(eventstore.TypeOf[copied]("e", eventstore.Upcast(1, func(e untagged) (tagged, error) { return tagged(e), nil }), eventstore.Upcast(2, upper))),
			[]string{`e {"Note": "[ERASED]"}`},
		},
		{"moved", one(eventstore.TypeOf[moved]("e", move(func(untagged) string { return "" }))), []string{`e {"Member": "m1", "Contact": {"Kind": ""}, "Note": ""}`}},
		{"split", split, []string{`part {"Member": "m1"}`, `second {"Note": "[erased]"}`}},
	}
	s := newTableSite(t)
	r := s.release(1, eventstore.TypeOf[moved]("e", move(func(e untagged) string { return "to " + e.Mail })))
	for _, c := range cases {
		registerThings(r.App, c.category, eventstore.NewCatalog(c.types...))
	}
	r.start()
	encrypted, err := eventstore.NewCatalog(eventstore.TypeOf[tagged]("e")).Encode(tagged{"m1", secret})
	livetest.Check(t, err)
	plain, err := eventstore.NewCatalog(eventstore.TypeOf[untagged]("e")).Encode(untagged{"m1", secret})
	livetest.Check(t, err)
	r.add("thing-1", encrypted, plain)
	r.add("other-1", plain)
	want := []string{`e {"Member": "m1", "Contact": {"Kind": ""}, "Note": "to [erased]"}`, "e (personal copy)", "e (unknown type)"}
	for _, c := range cases {
		r.add(c.category+"-1", encrypted, plain)
		want = slices.Concat(want, c.want, c.want)
	}
	r.settle()
	wantRows(t, s.pool, want...)
	if strings.Contains(s.log.String(), secret) {
		t.Errorf("got the personal value in the log:\n%s", &s.log)
	}
}

// customCodec is JSON under a content type that no built-in codec reads.
type customCodec struct{}

func (customCodec) ContentType() string                { return "application/x-custom" }
func (customCodec) Marshal(v any) ([]byte, error)      { return json.Marshal(v) }
func (customCodec) Unmarshal(data []byte, v any) error { return json.Unmarshal(data, v) }

func TestEventTableNamesFieldsAlikeForAllCodecs(t *testing.T) {
	t.Parallel()
	type paid struct {
		Cents int64  `json:"cents,string" msgpack:"c"`
		Note  string `json:",omitempty"`
		Token string `json:"-" msgpack:"token"`
		At    time.Time
	}
	s := newTableSite(t)
	r := s.release(1, eventstore.TypeOf[paid]("paid", eventstore.EncodedAs(customCodec{}))).start()
	var want []string
	for _, codec := range []eventstore.Codec{eventstore.Msgpack, eventstore.JSON, eventstore.MsgpackJSONTags, customCodec{}} {
		at := time.Date(2026, 3, 4, 6, 0, 0, 7, time.FixedZone("", 3600))
		data, err := eventstore.NewCatalog(eventstore.TypeOf[paid]("paid", eventstore.EncodedAs(codec))).Encode(paid{Cents: 5, Token: secret, At: at})
		livetest.Check(t, err)
		r.add("thing-1", data)
		want = append(want, `paid {"cents": 5, "Note": "", "At": "2026-03-04T05:00:00.000000007Z"}`)
	}
	r.settle()
	wantRows(t, s.pool, want...)
}

type (
	// exact is a decimal with text methods, like those of the common decimal packages.
	exact struct{ text string }
	// opaque has only binary methods.
	opaque struct{ data []byte }
	// ratio has a MarshalJSON that fails for NaN, and panics for zero.
	ratio struct{ Value float64 }
	chain struct{ Next *chain }
)

func (e exact) MarshalText() ([]byte, error)        { return []byte(e.text), nil }
func (e *exact) UnmarshalText(data []byte) error    { e.text = string(data); return nil }
func (o opaque) MarshalBinary() ([]byte, error)     { return o.data, nil }
func (o *opaque) UnmarshalBinary(data []byte) error { o.data = slices.Clone(data); return nil }

func (r ratio) MarshalJSON() ([]byte, error) {
	if r.Value == 0 {
		panic("no ratio")
	}
	return json.Marshal(r.Value)
}

func TestEventTableStoresAwkwardValues(t *testing.T) {
	t.Parallel()
	type (
		numbers struct {
			Int     int64
			Uint    uint64
			Floats  []float64
			Small   float32
			Decimal exact
			Big     *big.Int
			Numbers []json.Number
			Ratios  []ratio
		}
		texts struct {
			Text   string
			Raw    []json.RawMessage
			Keys   map[string]int
			ByInt  map[int]bool
			ByAddr map[netip.Addr]int
			Bytes  []byte
			Opaque opaque
			Link   url.URL
			Far    time.Time
		}
	)
	s := newTableSite(t)
	r := s.release(1, eventstore.TypeOf[numbers]("numbers"), eventstore.TypeOf[texts]("texts"), eventstore.TypeOf[chain]("chain"), eventstore.Retired("gone")).start()
	r.add("thing-1",
		numbers{
			math.MinInt64, math.MaxUint64, []float64{math.NaN(), math.Inf(1), math.Inf(-1), 1e21}, 0.1, exact{"12345678901234567890.10"},
			new(big.Int).Lsh(big.NewInt(1), 80), []json.Number{"1.50", "1e999999", "x"}, []ratio{{0.5}, {math.NaN()}},
		},
		texts{
			"a\x00b\xff\\u0000", []json.RawMessage{[]byte(`{"a\u0000": "\ud800", "n": 9007199254740993}`), []byte("{")}, map[string]int{"\x00": 1, "\xff": 2},
			map[int]bool{-1: true}, map[netip.Addr]int{netip.MustParseAddr("192.0.2.1"): 1}, []byte{0, 1}, opaque{[]byte{2}},
			url.URL{Scheme: "https", Host: "example.com"}, time.Date(12000, 1, 1, 0, 0, 0, 0, time.UTC),
		},
		numbers{Ratios: []ratio{{}}},
		eventstore.EventData{Type: "texts", ContentType: "application/msgpack", Data: []byte{0xc1}},
		eventstore.EventData{Type: "gone", Data: []byte(secret)},
		eventstore.EventData{Type: "foreign", Data: []byte(secret)})
	var deep chain
	for range 990 {
		deep = chain{new(deep)}
	}
	r.add("thing-1", deep)
	r.add("former-1", chain{})
	r.settle()
	r.stop() // the warnings follow the commit
	wantRows(t, s.pool,
		`numbers {"Int": -9223372036854775808, "Uint": 18446744073709551615, "Floats": ["NaN", "Infinity", "-Infinity", 1e21], "Small": 0.1,
			"Decimal": "12345678901234567890.10", "Big": 1208925819614629174706176, "Numbers": [1.50, "1e999999", "x"], "Ratios": [0.5, {"Value": "NaN"}]}`,
		`texts {"Text": "a\ufffdb\ufffd\\u0000", "Raw": [{"a\ufffd": "\ufffd", "n": 9007199254740993}, "ew=="], "Keys": {"\ufffd": 1, "\ufffd#1": 2},
			"ByInt": {"-1": true}, "ByAddr": {"192.0.2.1": 1}, "Bytes": "AAE=", "Opaque": "Ag==", "Link": "https://example.com", "Far": "12000-01-01T00:00:00Z"}`,
		"numbers (unreadable)", "texts (unreadable)", "gone (retired)", "foreign (unknown type)",
		"chain "+strings.Repeat(`{"Next":`, 991)+"null"+strings.Repeat("}", 991), `chain {"Next": null}`)
	if n := strings.Count(s.log.String(), "a row has no payload"); n != 3 {
		t.Errorf("got %d warnings, want 3:\n%s", n, &s.log)
	}
}

func TestEventTableLogsNoPanicValue(t *testing.T) {
	t.Parallel()
	type measured struct{ Ratio ratio }
	s := newTableSite(t)
	r := s.release(1, eventstore.TypeOf[measured]("measured")).start()
	r.add("thing-1", measured{})
	r.settle()
	r.stop()
	wantRows(t, s.pool, "measured (unreadable)")
	if log := s.log.String(); strings.Contains(log, "no ratio") || !strings.Contains(log, "panicked: string") {
		t.Errorf("want the panic's type without its value, got:\n%s", log)
	}
}

func TestEventTableKeepsRowsOfHugePayloads(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type huge struct {
		Text  string
		Flags []bool
	}
	s := newTableSite(t)
	const limit = 5 * time.Minute // the race detector makes the conversion of three million values slow
	s.cfg.Projections.Timeout = limit
	s.cfg.Projections.Lease = 0 // the default; one second could expire during that work
	r := s.release(1, eventstore.TypeOf[huge]("huge")).start()
	r.add("thing-1", huge{Flags: make([]bool, 3<<20)}, huge{Text: strings.Repeat("x", 20<<20)})
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	livetest.Check(t, r.WaitIdle(ctx))
	got := livetest.QueryColumn[string](t, s.pool, "SELECT coalesce(omitted, length(payload ->> 'Text')::text) FROM readmodels.events ORDER BY position")
	if want := []string{"too large", "20971520"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// PermitIssued is the event of docs/guides/sql.md.
type PermitIssued struct {
	District string
	Fee      int64
}

var permitEvents = eventstore.NewCatalog(eventstore.TypeOf[PermitIssued]("permit.issued"))

func TestEventTableMistakes(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	type other struct{ N int }
	for want, register := range map[string]func(*daybook.App){
		"there are no event types": func(app *daybook.App) { app.EventTable("events", 1) },
		"a catalog is nil":         func(app *daybook.App) { app.EventTable("events", 1, nil) },
		"field Name":               func(app *daybook.App) { app.EventTable("All Events", 1, permitEvents) },
		"field Version":            func(app *daybook.App) { app.EventTable("events", 0, permitEvents) },
		"declare event type": func(app *daybook.App) {
			app.EventTable("events", 1, permitEvents, eventstore.NewCatalog(eventstore.TypeOf[other]("permit.issued")))
		},
	} {
		app := daybook.New(pool, daybook.Config{})
		register(app)
		if err := app.Migrate(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
