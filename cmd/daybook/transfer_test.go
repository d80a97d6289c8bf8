package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/text/encoding/unicode"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// transferStore is the source or the target of a transfer.
type transferStore struct {
	t    *testing.T
	pool *pgxpool.Pool
}

func newTransferStore(t *testing.T, opts ...pgtest.Option) transferStore {
	return transferStore{t, pgtest.New(t, opts...)}
}

func (s transferStore) execute(ctx context.Context, in io.Reader, errOut io.Writer, args ...string) (string, error) {
	var out strings.Builder
	cmd := rootCommand(&settings{in: in, out: &out, errOut: errOut})
	cmd.SetArgs(append(args, "--database", pgtest.URL(s.pool)))
	err := cmd.ExecuteContext(ctx)
	return out.String(), err
}

// run runs a command that must succeed, and returns its standard output.
func (s transferStore) run(stdin string, args ...string) string {
	s.t.Helper()
	out, err := s.execute(s.t.Context(), strings.NewReader(stdin), io.Discard, args...)
	if err != nil {
		s.t.Fatalf("%v: %v", args, err)
	}
	return out
}

// fail runs a command that must fail and change nothing, and returns its error text.
func (s transferStore) fail(stdin string, args ...string) string {
	s.t.Helper()
	before := s.content()
	out, err := s.execute(s.t.Context(), strings.NewReader(stdin), io.Discard, args...)
	if err == nil {
		s.t.Errorf("%v: got %q, want an error", args, out)
		return ""
	}
	if s.content() != before {
		s.t.Errorf("%v changed the store before it failed with %v", args, err)
	}
	return err.Error()
}

// content returns digests of the events in log order, of the streams, and of the keys. It ignores the flag that
// an import sets.
func (s transferStore) content() [3]string {
	s.t.Helper()
	digest := func(row, from string) string {
		return livetest.QueryValue[string](s.t, s.pool, `SELECT concat(count(*), ' ', md5(string_agg(r, ''))) FROM (SELECT md5((`+row+`)::text) r FROM `+from+`) x`)
	}
	return [3]string{
		digest(`stream_id, version, id, recorded_at, partition, partition_key, type, schema_version, flags | (1 << 25), content_type, tenant, correlation_id,
			causation_id, actor, headers, data`, "daybook.events ORDER BY position"),
		digest("stream_id, version, partition, partition_key, closed, truncated_before", "daybook.streams ORDER BY stream_id"),
		digest("subject, wrapped, root", "daybook.subject_keys, daybook.keyring ORDER BY subject"),
	}
}

func (s transferStore) wantContentOf(source transferStore) {
	s.t.Helper()
	if got, want := s.content(), source.content(); got != want {
		s.t.Errorf("got events, streams and keys %q, want %q", got, want)
	}
}

// numberedEvents returns n lines of events, spread over seven streams.
func numberedEvents(n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, `{"stream":"order-%d","type":"order.noted","data":{"N":%d}}`+"\n", i%7, i)
	}
	return b.String()
}

func TestTransferKeepsEveryByte(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	source, target := newTransferStore(t), newTransferStore(t)
	store, sharedID := livetest.Store(t, source.pool, pgstore.Config{}), uuid.New()
	const asJSON = "application/json"
	for i, e := range []eventstore.EventData{
		{ContentType: asJSON, Data: []byte(`{"z" : 1.50,	"a":"<\u00e9é\ud800>", "z":12345678901234567890}`), ID: sharedID},
		{ContentType: asJSON, Data: []byte("{\r\n  \"pretty\": true\n}\n"), ID: sharedID},
		{ContentType: asJSON, Data: []byte(" null")},
		{ContentType: asJSON, Data: []byte("null")},
		{ContentType: asJSON, Data: []byte("\"\xff\"")},
		{ContentType: asJSON, Data: []byte(strings.Repeat("[", 10_000) + strings.Repeat("]", 10_000))},
		{ContentType: "application/msgpack", Data: []byte("\x81\xa1N\x01"), SchemaVersion: 3, Flags: -4},
		{ContentType: "application/protobuf"},
		{ContentType: "application/protobuf", Data: bytes.Repeat([]byte{0, 10, 255}, 2<<20)},
		{Data: []byte("1"), Metadata: eventstore.Metadata{
			Tenant: "t", CorrelationID: "c", CausationID: "d", Actor: "Zoë\n", Headers: map[string]string{"b": "", "a": "\u2028"},
		}},
	} {
		e.Type = "thing.changed"
		write := eventstore.Write{Stream: eventstore.NewStreamID("thing", fmt.Sprint("日-", i%3)), Expected: eventstore.AnyVersion, Events: []eventstore.EventData{e}}
		if i%3 == 1 {
			write.PartitionKey = "tenant t"
		}
		_, err := store.Append(t.Context(), write)
		livetest.Check(t, err)
	}
	file := source.run("", "export")
	wantContains(t, file, `"data":{"z" : 1.50,`, `"data":{"pretty":true}}`, `{"end":{"events":10,`)
	wantContains(t, target.run(file, "import", "-", "--dry-run"), "would import 10 events")
	wantContains(t, target.run(file, "import", "-"), "Imported 10 events")
	target.wantContentOf(source)
	wantContains(t, target.run(file, "import", "-", "-o", "json"), `"imported": 0`, `"skipped": 10`)
	target.wantContentOf(source)
	wantContains(t, target.run("", "check"), "no defects")
}

func TestImportNamesABadLineAndStoresNothing(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newTransferStore(t)
	s.run(`{"stream":"old-1","type":"t","data":1,"actor":"a"}`, "import", "-")
	const id = `"id":"0190f5fe-7c00-7a00-8000-000000000000"`
	const good, event = `{"stream":"a-1","type":"t","data":{},` + id + "}\n\n", `{"stream":"a-1","type":"t","data":"SECRET",`
	for line, want := range map[string]string{
		event + `"version":3}`:                          `version 3 is out of sequence: stream "a-1" needs version 2 next`,
		event + `"version":1}`:                          `needs version 2 next`,
		event + `"version":0}`:                          `version "0" is out of range`,
		event + `"version":"2"}`:                        `version "2" is not valid: give a whole number`,
		event + `"id":17}`:                              `id 17 is not valid: give a UUID`,
		event + id + `}`:                                `is already used in line 1`,
		event + `"recorded_at":"2024-01-02 03:04"}`:     `recorded_at "2024-01-02 03:04" is not valid: give a time with a zone`,
		event + `"recordedAt":"SECRET"}`:                `field "recordedAt" is unknown`,
		event + `"type":"u"}`:                           `field "type" occurs twice`,
		event + `"headers":{"n":null}}`:                 `headers {"n":null} is not valid`,
		event + `"schema_version":0}`:                   `schema_version "0" is out of range`,
		event + `"recorded_at":"0001-01-01T00:00:00Z"}`: `stands for no value`,
		event + `"id":"` + uuid.Nil.String() + `"}`:     `stands for no value`,
		event + `"recorded_at":"` + time.Now().Add(5*time.Hour).Format(time.RFC3339) + `"}`: `ahead of the database's clock`,
		`{"stream":"a-1","type":"t","data":null}`:                                           `data is missing`,
		`{"stream":"a-1","type":"t","data":{"SECRET":1,"SECRET":2}}`:                        `the payload has half of a surrogate pair, or a name twice`,
		`{"stream":"a-1","type":"t","data":{"\ud800":1}}`:                                   `the payload has half of a surrogate pair`,
		event + `"headers":{"n":1}}`:                                                        `headers {"n":1} is not valid`,
		event + `"correlation_id":"\u0000"}`:                                                `correlation_id "\x00" contains a zero byte`,
		event + `"schema_version":-1}`:                                                      `schema_version "-1" is out of range`,
		event + `"partition_key":"k"}`:                                                      `partition_key "k" differs from that of stream "a-1"`,
		event + `"content_type":"application/msgpack"}`:                                     `is not JSON, but the line has data`,
		event + `"data_base64":"SECRET!"}`:                                                  `data_base64 is not valid`,
		event + `"data_base64":"e30=","content_type":"+json"}`:                              `data differs from data_base64`,
		event + `"actor":"Zo` + "\xeb" + `"}`:                                               `not UTF-8`,
		event + `"actor":"a"} {}`:                                                           `one whole JSON object per line`,
		event + `"end":{}}`:                                                                 `cannot share a line`,
		`{"stream":"a-1","type":"t","data":{"a":SECRET}}`:                                   `data is cut off, is not valid JSON`,
		`{"stream":"a-1","type":"t","data":` + strings.Repeat("[", 1<<20):                   `nests more than 10000 levels`,
		`{"stream":"a-1","type":"t"}`:                                                       `data is missing`,
		`{"stream":"a-1","type":"t","data_base64":""}`:                                      `content_type is missing`,
		`{"stream":"a-1","data":1}`:                                                         `type is missing`,
		`{"stream":"a1","type":"t","data":1}`:                                               `"a1" has no dash`,
		`{"stream":"b-1","type":"t","data":1,"version":2}`:                                  `stream "b-1" needs version 1 next`,
		`{"stream":"old-1","type":"t","data":"SECRET"}`:                                     `stream "old-1" exists with different events: version 1 is stored with another payload`,
		`{"stream":"old-1","type":"t","data":1}`:                                            `another set of metadata`,
		`[{"stream":"a-1"}]`:                                                                `jq -c`,
		`{"daybook_export":{"format":1}}`:                                                   `import each file by itself`,
	} {
		if got := s.fail(good+line+"\n"+numberedEvents(3), "import", "-"); !strings.HasPrefix(got, "line 3: ") || !strings.Contains(got, want) || strings.Contains(got, "SECRET") {
			t.Errorf("%.80s: got %q, want line 3 and %q, without the payload", line, got, want)
		}
	}
	wantContains(t, s.fail(numberedEvents(6000)+`{"stream":"order-1","type":"t","data":1,"version":5}`, "import", "-"), "line 6001: ", "nothing was stored")
	wantContains(t, s.fail("\n", "import", "-"), "has no events")
	wantContains(t, s.fail(good+strings.Repeat("x", 96<<20+1), "import", "-"), "line 3: the text is longer than 96 MiB")
	wantContains(t, s.fail(strings.ReplaceAll(numberedEvents(2), "\n", "\r"), "import", "-"), "CR only")
	wantContains(t, s.fail(`{"daybook_export":{"format":2}}`, "import", "-"), `format "2" is unknown`)
	wantContains(t, s.run(`{"stream":"old-1","type":"t","data":2,"version":2}`, "import", "-"), "Imported 1 event ")
}

func TestImportReadsFilesAsPeopleSaveThem(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	source, target := newTransferStore(t), newTransferStore(t)
	source.run(`{"stream":"a-Zoë","type":"t","data":{ "a": "日本😀" }}`+"\n"+numberedEvents(2), "import", "-")
	file := source.run("", "export", "-")
	utf16 := func(order unicode.Endianness, bom unicode.BOMPolicy) string {
		text, err := unicode.UTF16(order, bom).NewEncoder().String(file)
		livetest.Check(t, err)
		return text
	}
	var zipped bytes.Buffer
	w := gzip.NewWriter(&zipped)
	_, err := w.Write([]byte(file))
	livetest.Check(t, err)
	livetest.Check(t, w.Close())

	lines := strings.SplitAfter(file, "\n")
	for _, c := range []struct{ text, want string }{
		{strings.Join(lines[:4], ""), "the export is cut off"},
		{lines[0], "the export is cut off"},
		{file[:len(file)/2], "is cut off"},
		{strings.Join(lines[:2], "") + strings.Join(lines[3:], ""), "end counts 3 events"},
		{file + file, "import each file by itself"},
		{zipped.String()[:zipped.Len()-4], "unexpected EOF"},
		{utf16(unicode.LittleEndian, unicode.IgnoreBOM), "line 1: the text is not UTF-8"},
		{strings.Replace(utf16(unicode.BigEndian, unicode.UseBOM), "\x00\xeb", "\xd8\x00", 1), "the text is not UTF-8"},
		{strings.Replace(file, "ë", `\ud800`, 1), "stream has half of a surrogate pair"},
	} {
		wantContains(t, target.fail(c.text, "import", "-"), c.want)
	}
	for _, text := range []string{
		"\ufeff" + strings.ReplaceAll(file, "\n", "\r\n \r\n"), strings.TrimSpace(file), zipped.String(),
		utf16(unicode.LittleEndian, unicode.UseBOM), utf16(unicode.BigEndian, unicode.UseBOM),
	} {
		wantContains(t, target.run(text, "import", "-", "--json"), `"events": 3`)
		target.wantContentOf(source)
	}
}

func TestImportReadsTimesAsDatabasesPrintThem(t *testing.T) {
	t.Parallel()
	s := newTransferStore(t)
	for _, at := range []string{"2024-03-01T08:30:00.500000999Z", "2024-03-01 09:30:00.5+01", "2024-03-01T03:00:00.5-0530"} {
		s.run(`{"stream":"a-1","type":"t","data":1,"recorded_at":"`+at+`"}`, "import", "-") // another time would be a conflict
	}
	wantContains(t, s.run("", "export"), `"recorded_at":"2024-03-01T08:30:00.5Z"`)
}

func TestTransferResumes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	source, target, path := newTransferStore(t), newTransferStore(t), filepath.Join(t.TempDir(), "events.jsonl")
	source.run(numberedEvents(5500), "import", "-")
	whole := source.run("", "export")
	interrupt := func(s transferStore, phase string, args ...string) {
		t.Helper()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		_, err := s.execute(ctx, nil, writerFunc(func(p []byte) (int, error) {
			if bytes.Contains(p, []byte(phase)) {
				cancel()
			}
			return len(p), nil
		}), args...)
		if exitCode(err) != exitInterrupted || !strings.Contains(err.Error(), "the same command resumes") {
			t.Fatalf("%v: got %v, want an interruption", args, err)
		}
	}
	finishExport := func() (resumed int) {
		t.Helper()
		var summary struct{ Resumed int }
		livetest.Check(t, json.Unmarshal([]byte(source.run("", "export", path, "-o", "json")), &summary))
		got, err := os.ReadFile(path)
		livetest.Check(t, err)
		info, err := os.Stat(path)
		livetest.Check(t, err)
		if string(got) != whole || info.Mode().Perm() != 0o600 {
			t.Errorf("got %d bytes with mode %v, want the %d bytes of one run with mode 0600", len(got), info.Mode(), len(whole))
		}
		return summary.Resumed
	}
	interrupt(source, "exporting", "export", path)
	wantContains(t, target.fail("", "import", path+".partial"), "cut off")
	wantContains(t, target.fail("", "export", path), "not from this store")
	if finishExport() == 0 {
		t.Error("the export started again")
	}
	wantContains(t, source.fail("", "export", path), "never overwrites")
	// A killed export can end at any byte.
	for _, size := range []int{0, 10, strings.Index(whole, "\n") + 1, 1000, strings.Index(whole, `{"end"`) - 1, len(whole) - 3, len(whole)} {
		livetest.Check(t, os.Remove(path))
		livetest.Check(t, os.WriteFile(path+".partial", []byte(whole[:size]), 0o644))
		finishExport()
	}

	interrupt(target, "importing", "import", path)
	wantContains(t, target.run("", "import", path), "Imported 500 events", "skipped 5000")
	target.wantContentOf(source)
}

func TestImportIsInterruptedWhileItWaitsForInput(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	r, w := io.Pipe()
	defer w.Close()
	go func() {
		_, _ = w.Write([]byte(numberedEvents(1))) // returns once the import has read it
		cancel()
	}()
	if _, err := newTransferStore(t).execute(ctx, r, io.Discard, "import", "-"); exitCode(err) != exitInterrupted {
		t.Errorf("got %v, want an interruption", err)
	}
}

func TestExportRefusesMissingHistory(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newTransferStore(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 100}))
	s.run(numberedEvents(250), "import", "-")
	bounds := livetest.QueryValue[string](t, s.pool, `SELECT pg_get_expr(relpartbound, oid) FROM pg_class WHERE oid = 'daybook.events_101'::regclass`)
	livetest.Exec(t, s.pool, `ALTER TABLE daybook.events DETACH PARTITION daybook.events_101`)
	wantContains(t, s.fail("", "export"), "ATTACH PARTITION")
	livetest.Exec(t, s.pool, `CREATE TABLE daybook.replacement PARTITION OF daybook.events `+bounds)
	wantContains(t, s.fail("", "export"), "the log has 150 events, but its streams have 250")
}

func TestExportWaitsForAnOpenAppend(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newTransferStore(t)
	tx, err := s.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(context.Background())
	_, err = livetest.InTx(livetest.Store(t, s.pool, pgstore.Config{}), tx).Append(t.Context(),
		eventstore.Write{Stream: eventstore.NewStreamID("slow", "1"), Events: []eventstore.EventData{{Type: "t"}}})
	livetest.Check(t, err)
	s.run(numberedEvents(1), "import", "-")
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if out, err := s.execute(ctx, nil, io.Discard, "export"); err == nil {
		t.Errorf("the export left out a committed event:\n%s", out)
	}
	livetest.Check(t, tx.Commit(t.Context()))
	wantContains(t, s.run("", "export"), `{"end":{"events":2,`)
}
