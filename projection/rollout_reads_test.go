package projection

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

func TestRenamedDocumentFieldAwaitsTheSwitch(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, inline := range []bool{false, true} {
		v1, v2 := documentView(1, sumOnly{1}), documentView(2, struct{ Total int64 }{2})
		v1.Inline, v2.Inline, v2.ManualSwitch = inline, inline, true
		w := newFixture(t)
		token := w.append("a", added{1})
		w.install(v1)
		if !inline {
			livetest.Check(t, w.runner(Config{}, v1).catchUp(t.Context(), token))
		}
		w.install(v2)
		wantRebuilding(t, w.pool, v2)
		w.exec("UPDATE daybook.projection_versions SET fields = NULL WHERE version = 1") // as after an upgrade
		wantRebuilding(t, w.pool, v2)
		if !inline {
			w.start(w.runner(Config{}, v2))
			livetest.Until(t, w.pool, "version 2 to catch up", "SELECT EXISTS (SELECT FROM daybook.projection_complete WHERE version = 2)")
		}
		ctx, cancel := context.WithCancel(t.Context())
		_, err := v2.Get(ctx, afterTwoPolls{w.pool, cancel}, "a", AtLeast(token))
		cancel()
		if text := mustBe[*StaleError](t, err).Error(); !strings.Contains(text, "waits for its rebuild or switch") {
			t.Errorf("inline %t: got %s, want an error about the pending switch", inline, text)
		}
	}
}

func TestRetiredInlineVersionIsReadWhileEventsAreQueued(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2 := documentView(1, sumOnly{1}), documentView(2, struct{ Sum string }{"two"})
	v1.Inline, v2.Inline = true, true
	w := newFixture(t, v1)
	w.withInline(v1).append("a", added{1})
	_, err := versions.Poll(t.Context(), w.pool, time.Hour, []registry.Ref{registry.Ref(v1.ConsumerRef())})
	livetest.Check(t, err)
	w.exec("UPDATE daybook.projection_versions SET fields = NULL") // as after an upgrade
	w.install(v2)
	w.start(w.runner(Config{}, v2))
	livetest.Until(t, w.pool, "the switch", "SELECT role = 'retired' FROM daybook.projection_versions WHERE version = 1")
	for _, writer := range []Definition{v2, v1, v2} {
		w.withInline(writer).append("a", added{1})
		wantRow(t, w.pool, v1, inDocument[sumOnly]{sumOnly{1}})
	}
}
