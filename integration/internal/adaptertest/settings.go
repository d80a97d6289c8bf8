package adaptertest

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/messaging/inboxworker"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// ExpectFinding checks that the inbox "stock" has a finding that contains text, or none if text is empty.
func ExpectFinding(t *testing.T, b outbox.Broker, topic, text string) {
	t.Helper()
	in, err := inboxworker.New(new(pgxpool.Pool), b, inbox.Config{Name: "stock", Topic: topic}, func(context.Context, pgx.Tx, inbox.Message) error { return nil })
	check(t, err)
	found, err := in.Findings(t.Context())
	check(t, err)
	matches := func(f finding.Finding) bool { return f.Subject == topic && strings.Contains(f.String(), text) }
	if slices.ContainsFunc(found, matches) != (text != "") {
		t.Errorf("findings %v, want %q", found, text)
	}
}

// ExpectSetting checks how the durable "stock" treats an existing topic. It reports the setting unless that is empty, and
// it either refuses to subscribe or receives messages.
func ExpectSetting(t *testing.T, b outbox.Broker, topic, setting string, refused bool) {
	t.Helper()
	ExpectFinding(t, b, topic, setting)
	if !refused {
		ExpectAll(t, Subscribe(t, b.Durable("stock"), topic), Send(t, b, topic))
	} else if _, err := b.Durable("stock").Subscribe(t.Context(), topic); err == nil || !strings.Contains(err.Error(), setting) {
		t.Errorf("Subscribe returned %v, want an error with %q", err, setting)
	}
	RoundTrip(t, b, topic) // a subscription repairs losses from the outbox
}

// ExpectSubscribeError checks that Subscribe fails with an error that contains text.
func ExpectSubscribeError(t *testing.T, s message.Subscriber, topic, text string) {
	t.Helper()
	if _, err := s.Subscribe(t.Context(), topic); err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("Subscribe returned %v, want an error with %q", err, text)
	}
}

// Audit returns the causes of the findings of the durable "stock" on a topic, one per line. It fails the test if a finding
// is incomplete.
func Audit(t *testing.T, b outbox.Broker, topic string) string {
	t.Helper()
	findings, err := b.Durable("stock").(broker.AuditedSubscriber).Audit(t.Context(), topic)
	check(t, err)
	var causes []string
	for _, f := range findings {
		if f.Code == "" || f.Subject != topic || f.Remedy == "" {
			t.Errorf("incomplete finding %+v", f)
		}
		causes = append(causes, f.Cause)
	}
	return strings.Join(causes, "\n")
}
