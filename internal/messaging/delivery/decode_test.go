package delivery

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/cloudevent"
	"github.com/daybook-go/daybook/outbox"
)

func TestDecodeRejectsInvalidHeaders(t *testing.T) {
	t.Parallel()
	const absent = "\x00"
	good := newEncoder(testEpoch, "daybook").encode(typicalEvent(), at(1200))
	for _, c := range []struct{ header, value, reason string }{
		{outbox.HeaderSpecVersion, absent, "is missing"},
		{outbox.HeaderSpecVersion, "2.0", "is not the supported"},
		{outbox.HeaderKind, absent, "is missing"},
		{outbox.HeaderKind, "marker", "is not known here"},
		{outbox.HeaderEpoch, absent, "is missing"},
		{outbox.HeaderEpoch, "7", "is not a UUID"},
		{outbox.HeaderEpoch, "{" + testID.String() + "}", "is not a UUID"},
		{outbox.HeaderTopic, absent, "is missing"},
		{outbox.HeaderTopic, "100%", "percent sign"},
		{outbox.HeaderTopic, "%G1", "percent sign"},
		{outbox.HeaderTopic, "%1", "percent sign"},
		{outbox.HeaderTopic, "%FF", "UTF-8"},
		{outbox.HeaderPartition, absent, "is missing"},
		{outbox.HeaderPartition, "-1", "is not a number from 0"},
		{outbox.HeaderPartition, "4294967296", "is not a number from 0"},
		{outbox.HeaderPosition, absent, "is missing"},
		{outbox.HeaderPosition, "0", "is not a number from 1"},
		{outbox.HeaderPosition, "1e3", "is not a number from 1"},
		{outbox.HeaderPosition, "+1234", "is not a number from 1"},
		{outbox.HeaderPosition, "01234", "is not a number from 1"},
		{outbox.HeaderPosition, "99999999999999999999", "is not a number from 1"},
		{outbox.HeaderPrevious, absent, "is missing"},
		{outbox.HeaderPrevious, "1234", "is not before the position"},
		{outbox.HeaderSubject, absent, "is missing"},
		{outbox.HeaderSubject, "account", "is not a stream"},
		{outbox.HeaderStreamVersion, absent, "is missing"},
		{outbox.HeaderStreamVersion, "0", "is not a number from 1"},
		{outbox.HeaderID, absent, "is missing"},
		{outbox.HeaderID, "x", "is not a UUID"},
		{outbox.HeaderType, absent, "is missing"},
		{outbox.HeaderTime, absent, "is missing"},
		{outbox.HeaderTime, "yesterday", "is not a time"},
		{outbox.HeaderSchemaVersion, "two", "is not a number from 1"},
		{outbox.HeaderRedriven, "true", "is not 1"},
		{outbox.HeaderFlags, "-0", "is not a number from"},
		{outbox.HeaderFlags, "2147483648", "is not a number from"},
		{outbox.HeaderTenant, "a%00b", "zero bytes"},
		{outbox.HeaderPrefix + "a%", "1", "percent sign"},
		{outbox.HeaderPrefix + "a", "%%", "percent sign"},
		{outbox.HeaderPrefix + "%52egion", "1", "written in two ways"},
	} {
		bad := message.NewMessage("the-uuid", nil)
		bad.Metadata = maps.Clone(good.Metadata)
		if bad.Metadata[c.header] = c.value; c.value == absent {
			delete(bad.Metadata, c.header)
		}
		_, err := outbox.Decode(bad)
		var he *outbox.HeaderError
		if !errors.As(err, &he) || !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("%s %q: got %v, want a HeaderError", c.header, c.value, err)
			continue
		}
		// Map order decides which of two duplicate headers is reported.
		if he.Header != c.header && c.reason != "written in two ways" || !strings.Contains(he.Reason, c.reason) || he.Remedy == "" || he.Message != "the-uuid" {
			t.Errorf("%s %q: %v", c.header, c.value, err)
		}
	}
}

func TestHeaderErrorText(t *testing.T) {
	t.Parallel()
	msg := message.NewMessage("u-1", nil)
	_, err := outbox.Decode(msg)
	const want = `outbox: decode message "u-1": header ce_specversion "" is missing: ` +
		`only messages of Daybook's relay can be read here: give other publishers a topic of their own`
	if err == nil || err.Error() != want {
		t.Errorf("error is\n%v\nwant\n%s", err, want)
	}
	long := (&outbox.HeaderError{Header: "h", Value: strings.Repeat("x", 1000)}).Error()
	if len(long) > 200 {
		t.Errorf("got an error text of %d bytes, want at most 200", len(long))
	}
}

// A trace header that is added in transit does not replace the one recorded with the event.
func TestDecodeKeepsRecordedTraceHeaders(t *testing.T) {
	t.Parallel()
	m := typicalEvent()
	m.Metadata.Headers = map[string]string{eventstore.HeaderTracestate: "a=1, b=x%2Cy", eventstore.HeaderTraceparent: "bad\nvalue"}
	msg := newEncoder(testEpoch, "daybook").encode(m, at(3))
	if got := msg.Metadata["tracestate"]; got != "a=1, b=x%2Cy" {
		t.Errorf("got tracestate %q, want it without percent-encoding", got)
	}
	msg.Metadata["traceparent"] = "00-added-on-the-way-01"
	got, err := outbox.Decode(msg)
	if err != nil || !maps.Equal(got.Metadata.Headers, m.Metadata.Headers) {
		t.Errorf("got headers %q, %v; want the recorded headers", got.Metadata.Headers, err)
	}
}

func TestPartitionKey(t *testing.T) {
	t.Parallel()
	msg := newEncoder(testEpoch, "daybook").encode(typicalEvent(), at(1200))
	if key, err := outbox.PartitionKey("ledger", msg); key != "17" || err != nil {
		t.Errorf("got key %q, %v; want 17", key, err)
	}
	head := newEncoder(testEpoch, "daybook").encodeHead("ledger", 17, at(1300), at(1234))
	if key, err := outbox.PartitionKey("ledger", head); key != "17" || err != nil {
		t.Errorf("head: got key %q, %v; want 17", key, err)
	}
	var he *outbox.HeaderError
	if _, err := outbox.PartitionKey("ledger", message.NewMessage("x", nil)); !errors.As(err, &he) || he.Header != outbox.HeaderPartition {
		t.Errorf("message without headers: got %v, want a HeaderError", err)
	}
}

func TestPercentEncoding(t *testing.T) {
	t.Parallel()
	for plain, want := range map[string]string{
		"": "", "abc~!": "abc~!", " ": "%20", `"`: "%22", "%": "%25", "\x7f": "%7F", "€": "%E2%82%AC", "a\nb": "a%0Ab", "ü": "%C3%BC",
	} {
		if got := cloudevent.Escape(plain); got != want {
			t.Errorf("escape(%q) = %q, want %q", plain, got, want)
		}
		if got, ok := cloudevent.Unescape(want); got != plain || !ok {
			t.Errorf("unescape(%q) = %q, %v", want, got, ok)
		}
	}
	if got, ok := cloudevent.Unescape("%c3%bc%41+"); got != "üA+" || !ok {
		t.Errorf("unescape of lower-case digits and needless escapes = %q, %v", got, ok)
	}
	if got := cloudevent.EscapeName("a:b c(d)é"); got != "a%3Ab%20c%28d%29%C3%A9" {
		t.Errorf("escapeName = %q", got)
	}
}

// For any input, Decode returns a HeaderError or a message that survives another round trip.
func FuzzDecode(f *testing.F) {
	e := newEncoder(testEpoch, "daybook")
	for _, msg := range []*message.Message{e.encode(typicalEvent(), at(1200)), e.encodeHead("ledger", 1, at(2), at(1)), e.encodeSkip(typicalEvent(), at(1200))} {
		var lines []string
		for name, value := range msg.Metadata {
			lines = append(lines, name+"\t"+value)
		}
		f.Add(strings.Join(lines, "\n"), []byte(msg.Payload))
	}
	f.Add("ce_kind\tevent\nheader_%\t%", []byte(nil))
	f.Fuzz(func(t *testing.T, headers string, payload []byte) {
		msg := message.NewMessage("fuzz", payload)
		for line := range strings.SplitSeq(headers, "\n") {
			name, value, _ := strings.Cut(line, "\t")
			msg.Metadata[name] = value
		}
		got, err := outbox.Decode(msg)
		if err != nil {
			var he *outbox.HeaderError
			if !errors.As(err, &he) || he.Remedy == "" {
				t.Fatalf("got %v, want a HeaderError with a remedy", err)
			}
			return
		}
		if !got.Kind.IsMessage() {
			return
		}
		published := e.encode(eventstore.OutboxMessage{RecordedEvent: got.RecordedEvent, Topic: got.Topic}, got.Previous)
		again, err := outbox.Decode(published)
		if err != nil {
			t.Fatal(err)
		}
		again.Epoch = got.Epoch
		if second := e.encode(eventstore.OutboxMessage{RecordedEvent: again.RecordedEvent, Topic: again.Topic}, again.Previous); !second.Equals(published) {
			t.Fatalf("decoded %+v, then %+v", got, again)
		}
	})
}
