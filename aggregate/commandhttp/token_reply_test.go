package commandhttp_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// appendEach makes each scripted command append to a new stream, and return an empty reply.
func (f *fixture) appendEach() {
	n := 0
	f.handle = func(ctx context.Context, _ scripted) (bus.Reply, error) {
		n++
		_, err := f.store.Append(ctx, eventstore.To(accountType.Stream(fmt.Sprint(n)), eventstore.AnyVersion, eventstore.EventData{Type: "noted"}))
		return bus.Reply{}, err
	}
}

func (f *fixture) writeWithToken(t *testing.T, sent string) eventstore.Token {
	t.Helper()
	r := httptest.NewRequest(http.MethodPost, "/anything", strings.NewReader("{}"))
	r.Header = http.Header{"Content-Type": {"application/json"}, commandhttp.KeyHeader: {"k"}, commandhttp.TokenHeader: {sent}}
	w := httptest.NewRecorder()
	f.api.ServeHTTP(w, r)
	text := w.Header().Get(commandhttp.TokenHeader)
	token, err := eventstore.ParseToken(text)
	if w.Code >= 300 || err != nil || len(text) > 768 {
		t.Fatalf("got status %d %s, and a token of %d characters: %v", w.Code, w.Body, len(text), err)
	}
	return token
}

// wantWholeLog checks that token covers every event, and names only the position of the last one.
func (f *fixture) wantWholeLog(t *testing.T, token eventstore.Token) {
	t.Helper()
	var end eventstore.Position
	for e, err := range f.store.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}) {
		covers := func(m eventstore.Mark) bool {
			return m.Partition == e.Partition && (m.Streams == nil || slices.Contains(m.Streams, protocol.StreamHash(e.Stream)))
		}
		if err != nil || !slices.ContainsFunc(token.Marks(), covers) {
			t.Fatalf("the token does not cover %s: %v", e.Stream, err)
		}
		end = e.Position
	}
	for _, m := range token.Marks() {
		if m.Position != end || m.Partition >= f.store.Partitions() || token.Epoch() != f.store.Epoch() {
			t.Fatalf("got the mark %v of epoch %s, want position %s of this store", m, token.Epoch(), end)
		}
	}
}

func TestNewestTokenCoversThousandsOfWrites(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t, nil)
	f.appendEach()
	var token eventstore.Token
	for range 2000 {
		token = f.writeWithToken(t, token.String())
	}
	f.wantWholeLog(t, token)
}

func TestUnusableTokenFailsNoCommand(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) {
		c.Wait = func(context.Context, eventstore.Token) error { return &eventstore.HistoryError{Reason: "lost"} }
	})
	f.appendEach()
	own := func(partition int, position int64) string {
		return eventstore.MakeToken(f.store.Epoch(), eventstore.Mark{Partition: partition, Position: eventstore.PositionAt(position)}).String()
	}
	token := f.writeWithToken(t, "")
	const lost = 2 // the store leaves a gap after each append
	for _, stray := range []string{"hello", f.token(uuid.New()), own(3, lost), own(4, 1<<40), own(f.store.Partitions(), 1)} {
		token = f.writeWithToken(t, stray+" ,, "+token.String())
		f.wantWholeLog(t, token)
	}
}
