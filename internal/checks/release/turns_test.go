package release_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release/postingtest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestTurnsSurviveFrozenAndKilledProcesses(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	postingtest.New(t, pool).SurviveFaults(pgtest.URL(pool))
}
