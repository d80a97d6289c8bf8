//go:build unix

package pgbouncer

import (
	"testing"

	"github.com/daybook-go/daybook/internal/checks/release/postingtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A turn is a transaction, so it keeps its server connection, and leaves no lock on one that another client gets.
func TestTurnsBehindThePooler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pooled := serve(t)
	postingtest.New(t, bypass(t, pooled)).SurviveFaults(pooled)
}
