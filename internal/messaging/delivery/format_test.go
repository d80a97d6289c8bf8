package delivery

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/messaging/cloudevent"
	"github.com/daybook-go/daybook/outbox"
)

// The example message in docs/format.md matches the encoder's output.
func TestFormatPageShowsAMessage(t *testing.T) {
	t.Parallel()
	block := formatBlock(t)
	headers, payload, found := strings.Cut(block, "\n\n")
	if !found {
		t.Fatal("the block has no payload")
	}
	shown := message.Metadata{}
	for _, line := range strings.Split(headers, "\n") {
		name, value, _ := strings.Cut(line, " ")
		shown[name] = strings.TrimSpace(value)
	}
	m := typicalEvent()
	m.Partition = protocol.PartitionOf(m.PartitionKey, 64)
	msg := newEncoder(testEpoch, "day book").encode(m, at(1200))
	compareHeaders(t, msg.Metadata, shown)
	if string(msg.Payload) != strings.TrimSpace(payload) || msg.UUID != shown[outbox.HeaderID] {
		t.Errorf("the payload of %s is %s, the page says %s", msg.UUID, msg.Payload, payload)
	}
}

// The table in docs/format.md lists exactly the headers that exist.
func TestFormatPageNamesTheHeaders(t *testing.T) {
	t.Parallel()
	page := formatPage(t)
	_, table, _ := strings.Cut(page, "| header | value | in |")
	table, _, _ = strings.Cut(table, "\n\n")
	var named []string
	for _, row := range strings.Split(table, "\n") {
		cells := strings.Split(row, "|")
		if len(cells) < 2 {
			continue
		}
		for _, m := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(cells[1], -1) {
			named = append(named, m[1])
		}
	}
	known := []string{
		outbox.HeaderSpecVersion, outbox.HeaderID, outbox.HeaderSource, outbox.HeaderType, outbox.HeaderTime, outbox.HeaderSubject, outbox.HeaderDataContentType, outbox.HeaderPartitionKey,
		outbox.HeaderKind, outbox.HeaderEpoch, outbox.HeaderTopic, outbox.HeaderPartition, outbox.HeaderPosition, outbox.HeaderPrevious, outbox.HeaderStreamVersion, outbox.HeaderSchemaVersion,
		outbox.HeaderTenant, outbox.HeaderCorrelationID, outbox.HeaderCausationID, outbox.HeaderActor, outbox.HeaderFlags, outbox.HeaderRedriven, outbox.HeaderContentType,
		eventstore.HeaderTraceparent, eventstore.HeaderTracestate, outbox.HeaderPrefix + "<name>", cloudevent.WatermillCorrelationID,
	}
	slices.Sort(named)
	slices.Sort(known)
	if !slices.Equal(named, known) {
		t.Errorf("the page lists\n%v\nwant\n%v", named, known)
	}
}

func formatPage(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../../docs/format.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// formatBlock returns the code block with the example message.
func formatBlock(t *testing.T) string {
	t.Helper()
	_, rest, found := strings.Cut(formatPage(t), "```text\n"+outbox.HeaderSpecVersion)
	block, _, closed := strings.Cut(rest, "\n```")
	if !found || !closed {
		t.Fatal("docs/format.md shows no message")
	}
	return outbox.HeaderSpecVersion + block
}
