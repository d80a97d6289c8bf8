package e2e_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// A running App audits its shapes in the background, so a shutdown or an outage can fail any statement.
func TestShapeAuditReturnsTheErrorOfItsSurvey(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	checker := shapecheck.Checker{DB: pgtest.New(t), Schema: "daybook", Logger: slog.New(slog.DiscardHandler), SafeHead: func() (int64, error) {
		cancel() // the survey comes next
		return 0, nil
	}}
	if _, err := checker.Audit(ctx, shapecheck.Aggregate("order", nil)); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the error of the cancelled statement", err)
	}
}
