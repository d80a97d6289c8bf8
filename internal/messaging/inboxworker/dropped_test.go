package inboxworker

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestMessagesOfADeletedTenantAreCountedAndLogged(t *testing.T) {
	t.Parallel()
	var log livetest.LogBuffer
	in := &Inbox{state: state{log: log.Logger()}}
	var e eventstore.RecordedEvent
	e.Metadata.Tenant = "acme"
	e.Flags = eventstore.FlagTenant
	p := &plan{in: in, events: []eventstore.RecordedEvent{e, e}, states: map[string]tenancy.State{"acme": tenancy.Deleted}}
	for i := range p.events {
		livetest.Check(t, p.handleMessage(t.Context(), nil, nil, i))
	}
	if n := in.Stats().Refused; n != 2 || strings.Count(log.String(), "tenant=acme") != 1 {
		t.Errorf("got %d refused messages and the log %q, want 2 and one warning", n, log.String())
	}
}
