package tenants

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

// With other segments, a window's replay would find other events late, and could fire a window twice or never.
func TestMoveKeepsTheSegmentsOfWindows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	register := func(app *daybook.App) {
		registerMeters(app)
		app.Project(window.New(window.Config[int]{
			Name: "usage", Version: 1, Events: meterEvents, Windows: window.Tumbling(time.Hour), Segments: 11,
			Folds: []window.Fold[int]{window.On(
				func(e projection.Event[meterRead]) (string, time.Time) { return e.Stream.ID, e.Payload.At },
				func(n int, _ projection.Event[meterRead]) (int, error) { return n + 1, nil })},
		}))
	}
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t), "s3": newDatabase(t)}
	livetest.Exec(t, pools["s3"], `UPDATE daybook.store SET partitions = 16`)
	s, acme := moveStart(t, pools, moveConfig(t), register)
	apptest.WantError(t, s.Move(acme, "acme", "s3"), "window usage has several Segments")
	livetest.Check(t, s.Move(acme, "acme", "s2"))

	old := daybook.New(newDatabase(t), moveConfig(t))
	t.Cleanup(old.Close)
	register(old)
	apptest.WantError(t, s.Apps()["s1"].Tenants().Adopt(acme, "old", apptest.Start(t, old)), "window usage has several Segments")
	viewsSend(t, t.Context(), old, "m", meterRead{meterStart, 1})

	apptest.WantError(t, s.Apps()["s1"].Tenants().Adopt(acme, "acme", old), `placed on shard "s2"`)
}
