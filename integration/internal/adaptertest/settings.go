package adaptertest

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// ExpectFinding checks that the inbox "stock" has a finding that contains text, or none if text is empty.
func ExpectFinding(t *testing.T, b outbox.Broker, topic, text string) {
	t.Helper()
	in, err := inbox.New(new(pgxpool.Pool), b, inbox.Config{Name: "stock", Topic: topic}, func(context.Context, pgx.Tx, inbox.Message) error { return nil })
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
