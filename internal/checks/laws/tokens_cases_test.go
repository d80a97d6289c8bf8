package laws

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/viewhttp"
)

// tokenOtherEpochs tests the tokens of a tenant's earlier shard, and of no shard at all.
func tokenOtherEpochs(t *testing.T, a *tokenApp) {
	ctx := daybook.WithTenant(t.Context(), "acme")
	moved, other := tokenItem{"cached", "moved", "a"}, tokenItem{"cached", "moved", "b"}
	_, err := a.step(ctx, 0, tokenStep{Action: tokenAdd, Item: moved})
	livetest.Check(t, err)
	earlier := eventstore.MakeToken(uuid.New(), eventstore.Mark{
		Partition: 999, Position: eventstore.PositionAt(1 << 30), Streams: []uint32{protocol.StreamHash(moved.stream(ctx))},
	})
	commandhttp.Command(a.api, "POST /listing/{id}", commandhttp.Endpoint[tokenDecided]{
		To: func(r *http.Request, _ tokenDecided) string { return r.PathValue("id") },
		Fill: func(r *http.Request, _ *tokenDecided) error {
			_, err := a.list(r.Context(), "four")
			return err
		},
	})
	for _, action := range []tokenAction{tokenRefuse, tokenAdd, tokenEnsure} {
		client := tokenClient{app: a, kind: tokenNewest, tokens: []string{earlier.String()}}
		text, err := client.post(ctx, tokenCall{Form: "listing", Script: tokenScript{Steps: []tokenStep{{Action: action, Item: other}}}}, uuid.NewString())
		livetest.Check(t, err)
		client.keep(text)
		token, err := client.merged()
		livetest.Check(t, err)
		livetest.Check(t, a.wantCovered(ctx, token, moved, 1))
		_, err = client.list(ctx, "four", false)
		livetest.Check(t, err)
	}
}

// tokenFirstRow ends an event stream at its first row.
type tokenFirstRow struct {
	*httptest.ResponseRecorder
	end context.CancelFunc
}

func (w tokenFirstRow) Flush() {
	if strings.Contains(w.Body.String(), "data:") {
		w.end()
	}
}

func tokenLiveView(t *testing.T, a *tokenApp) {
	ctx, end := context.WithTimeout(t.Context(), livetest.Timeout)
	defer end()
	item := tokenItem{"cached", "live", "a"}
	var sent []string
	for range 2 {
		token, err := a.step(ctx, 0, tokenStep{Action: tokenAdd, Item: item})
		livetest.Check(t, err)
		sent = append(sent, token.String())
	}
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil)
	r.Header.Set(commandhttp.TokenHeader, strings.Join(sent, ", "))
	w := tokenFirstRow{httptest.NewRecorder(), end}
	live := viewhttp.NewHandler(a.views["four"], a.pool, func(*http.Request) (string, error) { return item.id(), nil })
	live.Logger = new(livetest.LogBuffer).Logger()
	live.ServeHTTP(w, r)
	if !strings.Contains(w.Body.String(), `"N":2`) {
		t.Errorf("got status %d and %q, want the row after both writes", w.Code, w.Body)
	}
}

func TestLoadInTheMiddleOfACommandIsLoggedOnce(t *testing.T) {
	t.Parallel()
	type (
		changed struct{}
		change  struct{ Categories []string }
	)
	events := eventstore.NewCatalog(eventstore.TypeOf[changed]("changed"))
	var log livetest.LogBuffer
	app := daybook.New(pgtest.New(t), daybook.Config{Logger: log.Logger(), MaxConns: apptest.FewConns})
	t.Cleanup(app.Close)
	warnings := map[string]int{"sale": 0, "before": 1, "after": 1, "apart": 0}
	repositories := map[string]*aggregate.Repository[int, changed]{}
	for category := range warnings {
		repositories[category] = daybook.Aggregate(app, aggregate.Define(category, func(n int, _ changed) int { return n + 1 }, events))
	}
	daybook.Handle(app, "change", func(ctx context.Context, id string, c change) (bus.Reply, error) {
		_, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
			for _, category := range c.Categories {
				if err := repositories[category].In(w, id).Decide(func(int) ([]changed, error) { return []changed{{}}, nil }); err != nil {
					return err
				}
			}
			return nil
		})
		return bus.Reply{}, err
	})
	app.Project(projection.Projection{Name: "sales", Version: 1, ForeignTables: true, Events: events, Handlers: []projection.Handler{
		projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[changed]) (err error) {
			for _, r := range repositories {
				if err == nil && e.Stream.Category == "sale" {
					_, err = r.Load(ctx, e.Stream.ID, aggregate.AtPosition(e.Position))
				}
			}
			return err
		}),
	}})
	apptest.Start(t, app)
	for _, categories := range []string{"apart", "before sale before sale before sale", "sale after sale", "apart"} {
		_, err := app.Send(t.Context(), "1", change{strings.Fields(categories)})
		livetest.Check(t, err)
	}
	livetest.Check(t, apptest.WaitIdle(t, app))
	for category, want := range warnings {
		if got := strings.Count(log.String(), "category="+category+" handled=sale"); got != want || !strings.Contains(log.String(), "carry the value in the event") {
			t.Errorf("got %d warnings for %q, want %d with the remedy:\n%s", got, category, want, log.String())
		}
	}
}
