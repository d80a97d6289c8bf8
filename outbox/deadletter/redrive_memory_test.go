package deadletter

import (
	"bytes"
	"io"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestRedriveDoesNotFetchSelectedIDs(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const letters, idBytes = 1000, 16
	fx := newFixture(t, Config{})
	fx.insertGroups("orders", letters)
	var received bytes.Buffer
	cfg := fx.pool.Config()
	cfg.MinConns, cfg.MaxConns = 0, 1
	cfg.ConnConfig.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		return pgproto3.NewFrontend(io.TeeReader(r, &received), w)
	}
	l := must[*Letters](t)(New(livetest.Connect(t, cfg), Config{}))
	plan := must[Plan](t)(l.Redrive(t.Context(), Matching(Filter{Consumer: "orders"}), operator))
	if plan.Items != letters || received.Len() >= letters*idBytes {
		t.Errorf("%d items and %d bytes received, want %d and fewer than %d", plan.Items, received.Len(), letters, letters*idBytes)
	}
}
