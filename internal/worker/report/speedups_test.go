package report_test

import (
	"slices"
	"testing"

	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/report"
)

func TestLaterSpeedupsUpdateAReport(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	var tally report.Tally
	var c ability.Collector
	store, err := pgstore.New(report.WithTally(t.Context(), &tally), pool, pgstore.Config{})
	livetest.Check(t, err)
	t.Cleanup(store.Close)
	livetest.Start(t, store.Run)
	tally.IncludeSpeedups(&c)
	for _, subject := range []string{"a", "b"} {
		c.Add(ability.Off{Speedup: ability.Cache, Subject: subject, Reason: ability.Reason{Cause: "x"}})
		livetest.Eventually(t, "the report has "+subject, func() bool {
			all, err := report.Read(t.Context(), pool, schema)
			livetest.Check(t, err)
			return len(all) == 1 && slices.Equal(all[0].SpeedupsOff, c.List())
		})
	}
}
