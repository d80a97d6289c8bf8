package main

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

// printDeadLetters prints a page of dead letters.
func printDeadLetters(out io.Writer, page deadletter.Page, now time.Time) error {
	if len(page.Letters) == 0 && page.Next == "" {
		return printLine(out, "no dead letters")
	}
	w := newTable(out, "DEAD LETTER", "CONSUMER", "PARTITION KEY", "POSITION", "STATE", "KIND", "ATTEMPTS", "LAST FAILED", "TYPE", "GROUP", "ERROR")
	for _, l := range page.Letters {
		sequence := l.Sequence
		if l.Topic != "" {
			sequence = l.Topic + " " + sequence
		}
		printf(w, "%s\t%s %s\t%s\t%s\t%s\t%s\t%d\t%s\t%s\t%s\t%s\n", l.ID, sanitize(l.Consumer, 60), versionLabel(l.Version), sanitize(sequence, 60), l.Position,
			l.State, l.Kind, l.Attempts, formatAge(l.LastFailedAt, now), sanitize(l.Type, 60), sanitize(l.Fingerprint, 16), sanitize(l.Error, 80))
	}
	if err := w.Flush(); err != nil || page.Next == "" {
		return err
	}
	return printf(out, "more: %s\n", safetext.Command("--after %s", page.Next))
}

// versionLabel formats a consumer's version. That of a shadow is stored negated.
func versionLabel(version int) string {
	if ref := (registry.Ref{Version: version}); ref.IsShadow() {
		return fmt.Sprintf("v%d (shadow)", ref.Number())
	}
	return fmt.Sprintf("v%d", version)
}

// printGroups prints the groups of dead letters.
func printGroups(out io.Writer, groups []deadletter.Group, now time.Time) error {
	columns := []string{"GROUP", "CONSUMER", "DEAD LETTERS", "OLDEST", "NEWEST", "TYPE", "EXAMPLE", "ERROR"}
	more := false
	err := printTable(out, groups, "no dead letters", columns, func(w io.Writer, g deadletter.Group) {
		more = more || g.More
		printf(w, "%s\t%s %s\t%s\t%s\t%s\t%s\t%s\t%s\n", sanitize(g.Fingerprint, 16), sanitize(g.Consumer, 60), versionLabel(g.Version), formatCount(g.Letters, g.More),
			formatAge(g.Oldest, now), formatAge(g.Newest, now), sanitize(g.Type, 60), g.Example, sanitize(g.Error, 100))
	})
	if err != nil || !more {
		return err
	}
	return printLine(out, "+: counting stopped at this number")
}

// printBlockedKeys prints the number of each consumer's blocked partition keys.
func printBlockedKeys(out io.Writer, status []parking.ConsumerStatus, now time.Time) error {
	columns := []string{"CONSUMER", "RETRYING", "PARKED", "DRAINING", "QUEUED", "OLDEST", "PLANS"}
	return printTable(out, status, "no partition keys are blocked", columns, func(w io.Writer, s parking.ConsumerStatus) {
		printf(w, "%s %s\t%d\t%d\t%d\t%d\t%s\t%d\n", sanitize(s.Consumer, 60), versionLabel(s.Version), s.Retrying, s.Parked, s.Draining, s.Queued, formatAge(s.Oldest, now), s.Plans)
	})
}

// printDeadLetter prints a dead letter with its payload.
func printDeadLetter(out io.Writer, d deadletter.Detail, now time.Time) error {
	w, line := newFieldList(out)
	when := func(t time.Time) string { return formatTime(t, now) }
	line("dead letter", "%s", d.ID)
	line("consumer", "%s %s", d.Consumer, versionLabel(d.Version))
	if d.Topic != "" {
		line("topic", "%s", d.Topic)
	}
	line("partition key", "%s, partition %d", d.Sequence, d.Partition)
	line("state", "%s, %s", d.State, d.Kind)
	line("attempts", "%d in total, %d in this round", d.Attempts, d.Round)
	line("first failed", "%s", when(d.FirstFailedAt))
	line("last failed", "%s", when(d.LastFailedAt))
	line("handler", "%s", d.Handler)
	line("program", "%s", d.Program)
	line("group", "%s", d.Fingerprint)
	if !d.ClosedAt.IsZero() {
		line("closed", "%s by %s", when(d.ClosedAt), orDash(d.ClosedBy))
		line("reason", "%s", orDash(d.Reason))
	}
	if q := d.Waiting; q == nil {
		line("blocked", "no")
	} else {
		line("blocked", "%s, %d queued, positions %s to %s, since %s", q.State, q.Queued, q.First, q.Last, when(q.Since))
		if !q.DueAt.IsZero() {
			line("next attempt", "%s", when(q.DueAt))
		}
	}
	line("plan", "%s", idOrDash(d.Plan))
	for i, text := range withoutRepeats(d.Errors) {
		line(labelFirst(i, "error"), "%s", text)
	}
	if !slices.Equal(d.Errors, d.FirstErrors) {
		for i, text := range withoutRepeats(d.FirstErrors) {
			line(labelFirst(i, "first error"), "%s", text)
		}
	}
	for i, a := range d.Actions {
		plan := ""
		if a.Plan != (deadletter.Action{}).Plan {
			plan = " in plan " + a.Plan.String()
		}
		line(labelFirst(i, "actions"), "%s %s by %s%s: %s", a.At.Format(time.RFC3339), a.What, a.Actor, plan, orDash(a.Reason))
	}
	m := d.Message
	line("message", "%s, position %s, recorded %s", m.ID, m.Position, when(m.RecordedAt))
	line("type", "%s, schema version %d, %s", m.Type, m.SchemaVersion, m.ContentType)
	if d.Stream != "" {
		line("stream", "%s version %d", d.Stream, m.Version)
	}
	for _, f := range metadataFields(m.Metadata) {
		line(f[0], "%s", f[1])
	}
	if err := w.Flush(); err != nil {
		return err
	}
	if payload := browse.PayloadJSON(m.ContentType, m.Data); !isPrintable(m.Data) && !browse.Undecoded(payload) {
		return printVerbatim(out, fmt.Sprintf("\n%d bytes:\n%s\n", len(m.Data), browse.Indent(payload)))
	}
	return printPayload(out, m.Data)
}

// withoutRepeats returns the texts of an error chain, except those that are printed as the end of an earlier one.
func withoutRepeats(chain []string) (texts []string) {
	for _, text := range chain {
		if !slices.ContainsFunc(texts, func(outer string) bool { return strings.HasSuffix(sanitize(outer, maxTextLength), ": "+text) }) {
			texts = append(texts, text)
		}
	}
	return texts
}

// metadataFields returns the name and value of each field that is set. The headers come last, sorted by name.
func metadataFields(m eventstore.Metadata) [][2]string {
	var all [][2]string
	for _, f := range [][2]string{{"tenant", m.Tenant}, {"correlation", m.CorrelationID}, {"causation", m.CausationID}, {"actor", m.Actor}} {
		if f[1] != "" {
			all = append(all, f)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(m.Headers)) {
		all = append(all, [2]string{"header " + sanitize(name, maxTextLength), m.Headers[name]})
	}
	return all
}

// maxPayloadShown is the number of payload bytes that are printed at most.
const maxPayloadShown = 64 << 10

// printPayload prints printable text unchanged, and any other data as a hex dump.
func printPayload(out io.Writer, data []byte) error {
	printf(out, "\n%d bytes:\n", len(data))
	shown := data[:min(len(data), maxPayloadShown)]
	if isPrintable(data) {
		for len(shown) < len(data) && !utf8.RuneStart(data[len(shown)]) {
			shown = shown[:len(shown)-1]
		}
		if len(shown) > 0 {
			printVerbatim(out, strings.TrimSuffix(string(shown), "\n")+"\n")
		}
	} else {
		printVerbatim(out, hex.Dump(shown))
	}
	if len(shown) < len(data) {
		printf(out, "… %d more bytes: save the whole payload with --raw FILE\n", len(data)-len(shown))
	}
	return nil
}

// isPrintable reports whether data is UTF-8 text that cannot control a terminal.
func isPrintable(data []byte) bool {
	return utf8.Valid(data) && !strings.ContainsFunc(strings.ReplaceAll(string(data), "\r\n", "\n"), func(r rune) bool {
		return !unicode.IsPrint(r) && r != '\n' && r != '\t' || r == utf8.RuneError
	})
}

// detailJSON returns the JSON form of a dead letter, including its message.
func detailJSON(d deadletter.Detail) any {
	return struct {
		deadletter.Detail
		SchemaVersion int                 `json:"schema_version"`
		ContentType   string              `json:"content_type"`
		Metadata      eventstore.Metadata `json:"metadata"`
		Data          []byte              `json:"data"`
		Payload       json.RawMessage     `json:"payload"`
	}{d, d.Message.SchemaVersion, d.Message.ContentType, d.Message.Metadata, d.Message.Data, browse.PayloadJSON(d.Message.ContentType, d.Message.Data)}
}
