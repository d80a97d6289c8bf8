package main

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

// hourly is a window projection named "tills". All its events have the same time.
func hourly() projection.Definition {
	return window.New(window.Config[int64]{
		Name: "tills", Version: 1, Events: creditEvents, Windows: window.Sliding(time.Hour, time.Minute), MaxDelay: time.Minute,
		Folds: []window.Fold[int64]{window.On(
			func(e projection.Event[credited]) (string, time.Time) {
				return e.Stream.ID, time.Date(2020, 1, 2, 3, 4, 0, 0, time.UTC)
			},
			func(sum int64, e projection.Event[credited]) (int64, error) { return sum + e.Payload.Cents, nil })},
	})
}

func TestProjectionShowDescribesAWindow(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newTillFixture(t)
	livetest.Check(t, projector.Install(t.Context(), w.pool, hourly()))
	show := func(want string) {
		t.Helper()
		wantContains(t, strings.Join(strings.Fields(w.run("projection show tills", 0, "")), " "), "tills 1 window active", want)
	}
	const definition = "WINDOWS WATERMARK LATE EVENTS 1 sliding 1h0m0s 1m0s, 1 segments "
	w.run("projection list", 0, "window")
	show(definition + "none 0")

	runner, err := projector.NewRunner(w.pool, w.store.Log(), projection.Config{}, hourly())
	livetest.Check(t, err)
	stop := livetest.Start(t, runner.Run)
	livetest.Until(t, w.pool, "the log is applied", "SELECT floor = 20 FROM daybook.segments")
	stop()
	show(definition + "2020-01-02T03:03:00Z 0")
	w.run("projection show tills -o json", 0, `"watermark": "2020-01-02T03:03:00Z"`)

	livetest.Exec(t, w.pool, `DELETE FROM tills_v1._clock; ALTER TABLE tills_v1.tills_late RENAME TO old;
		CREATE TABLE tills_v1.tills_late AS SELECT generate_series(1, 10000)`)
	show(definition + "none 10000")
	livetest.Exec(t, w.pool, `INSERT INTO tills_v1.tills_late VALUES (0), (0)`)
	show(definition + "none 10000+")

	w.pool = livetest.RuntimeRole(t, w.pool, "daybook")
	show(definition + "unreadable unreadable")
}
