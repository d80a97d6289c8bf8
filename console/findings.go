package console

import (
	"context"

	"github.com/daybook-go/daybook/internal/ops/findingstore"
)

func findingsPage(ctx context.Context, r *request) (page, error) {
	found, err := findingstore.ListWithErasures(ctx, r.pool, r.schema)
	return page{Template: "findings", Title: "Findings", Data: found,
		Subtitle: "Risks of wrong or lost data. Each App looks for them when it starts, and every hour."}, err
}
