package main

import (
	"context"
	"encoding/json"
	"io"
	"runtime"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// storeWithEvents appends three events to a stream and returns the database flag.
func storeWithEvents(t *testing.T, id, text string) string {
	t.Parallel()
	pool := pgtest.New(t)
	data, err := eventstore.Msgpack.Marshal(map[string]string{"Note": text})
	livetest.Check(t, err)
	e := eventstore.EventData{Type: "order.noted", ContentType: "application/msgpack", Data: data, Metadata: eventstore.Metadata{
		CorrelationID: "request", Actor: text, Headers: map[string]string{"note": text},
	}}
	_, err = livetest.Store(t, pool, pgstore.Config{}).Append(t.Context(), eventstore.To(eventstore.NewStreamID("order", id), eventstore.NoStream, e, e, e))
	livetest.Check(t, err)
	return "--database=" + pgtest.URL(pool)
}

func TestBrowseCommands(t *testing.T) {
	testscale.Long(t)
	database := storeWithEvents(t, "812", "hello")
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"stream list --category order", 0, "order-812  3 "},
		{"stream list --prefix x -o json", 0, `"streams": []`},
		{"stream show order-812", 0, `"Note": "hello"`},
		{"stream show order-812 --after 1 --limit 1", 0, "more: --after 2"},
		{"stream show order-812 --after 9223372036854775807 -o json", 0, `"events": []`},
		{"stream show order-813", 2, "daybook stream list"},
		{"stream show 812", 1, "category-id"},
		{"stream list --category order-", 1, "before the first dash"},
		{"stream list --limit 0", 1, "from 1 to"},
		{"stream list --schema other", 1, `no Daybook store in schema "other"`},
		{"tail --follow=false --after 0 --type order.noted", 0, `order-812 v1  order.noted  {"Note":"hello"}`},
		{"tail --after 99", 1, "from 0 to 3"},
		{"trace request --scan 1", 0, "--index-correlations`.\nearlier: --from 2"},
		{"trace unknown --scan 1 -o json", 0, `"complete": false`},
		{"trace unknown", 2, "not found"},
		{"migrate --index-correlations", 0, "indexed by correlation ID"},
		{"trace request --scan 1 -o json", 0, `"complete": true`},
	} {
		out, err := run(t, append(strings.Fields(c.args), database)...)
		if err != nil {
			out += err.Error()
		}
		if exitCode(err) != c.code || !strings.Contains(out, c.want) {
			t.Errorf("%s: exit code %d, want %d and %q:\n%s", c.args, exitCode(err), c.code, c.want, out)
		}
	}
}

func TestStreamCommandsShowClosingAndPeriod(t *testing.T) {
	t.Parallel()
	pool, e := pgtest.New(t), eventstore.EventData{Type: "order.noted"}
	write := eventstore.To(eventstore.NewStreamID("order", "1"), eventstore.NoStream, e, e, e)
	write.Closes, write.PeriodStart = true, 2
	_, err := livetest.Store(t, pool, pgstore.Config{}).Append(t.Context(), write)
	livetest.Check(t, err)
	const state = "closed, period starts at version 2"
	for args, want := range map[string]string{"list": state, "show order-1": state, "list -o json": `"period_start": 2`} {
		if out, err := run(t, append(strings.Fields("stream "+args), "--database="+pgtest.URL(pool))...); err != nil || !strings.Contains(out, want) {
			t.Errorf("%s: error %v, want %q in:\n%s", args, err, want, out)
		}
	}
}

func TestTextOutputMarksSchemaVersionsAboveOne(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	old := eventstore.EventData{Type: "order.paid", Data: []byte("{}"), Metadata: eventstore.Metadata{CorrelationID: "request"}}
	current := old
	current.SchemaVersion = 2
	_, err := livetest.Store(t, pool, pgstore.Config{}).Append(t.Context(), eventstore.To(eventstore.NewStreamID("order", "1"), eventstore.NoStream, old, current))
	livetest.Check(t, err)
	for _, args := range []string{"stream show order-1", "tail --follow=false --after 0", "trace request"} {
		out, err := run(t, append(strings.Fields(args), "--database="+pgtest.URL(pool))...)
		if err != nil || strings.Count(out, "order.paid") != 2 || strings.Count(out, "schema") != 1 || !strings.Contains(out, "order.paid (schema 2)") {
			t.Errorf("%s: got %v, want only the second event marked with its schema version:\n%s", args, err, out)
		}
	}
}

func TestEventsCannotControlTheTerminal(t *testing.T) {
	testscale.Long(t)
	database := storeWithEvents(t, controlText, controlText)
	for _, args := range [][]string{{"stream", "list"}, {"stream", "show", "order-" + controlText}, {"tail", "--follow=false"}, {"trace", "request"}} {
		for _, format := range []string{"text", "json"} {
			out, err := run(t, append(args, database, "-o", format)...)
			livetest.Check(t, err)
			wantSanitized(t, args[0], out)
		}
	}
}

// interruptingWriter cancels a command when it prints.
type interruptingWriter struct {
	text   string
	cancel func()
}

func (w *interruptingWriter) Write(p []byte) (int, error) {
	w.text += string(p)
	w.cancel()
	return len(p), nil
}

func TestTailPrintsJSONLinesUntilInterrupted(t *testing.T) {
	database := storeWithEvents(t, "812", controlText)
	ctx, cancel := context.WithCancel(t.Context())
	out := &interruptingWriter{cancel: cancel}
	cmd := rootCommand(&settings{out: out, errOut: io.Discard})
	cmd.SetArgs([]string{"tail", "-n", "1", "-o", "json", database})
	livetest.Check(t, cmd.ExecuteContext(ctx))
	var e browse.Event
	if err := json.Unmarshal([]byte(out.text), &e); err != nil || e.Version != 3 || e.Actor != controlText || strings.Count(out.text, "\n") != 1 {
		t.Errorf("got %v and %s, want the last event as one JSON line", err, out.text)
	}
}

func TestVersionNeedsNoDatabase(t *testing.T) {
	for format, want := range map[string]string{"text": "daybook ", "json": `"version": "`} {
		out, err := run(t, "version", "-o", format)
		livetest.Check(t, err)
		wantContains(t, out, want, runtime.Version())
	}
}

func TestDeadLetterPayloadPrintsAsJSON(t *testing.T) {
	t.Parallel()
	f := newDeadLetterFixture(t, "\x81\xa5Cents\x05")
	f.exec(`UPDATE daybook.letters SET content_type = 'application/msgpack'`)
	wantContains(t, f.run("show", f.ids[0].String()), `"Cents": 5`)
	wantContains(t, f.run("show", f.ids[0].String(), "--json"), `"Cents": 5`, `"data": "gaVDZW50cwU="`)
}
