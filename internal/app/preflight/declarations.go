package preflight

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
)

// checkDeclarations refuses each projection that needs a declaration because of what the store holds.
func checkDeclarations(ctx context.Context, in input, _ *outcome) error {
	subjects, err := wiring.InspectAll(in.Program.Projections())
	if err != nil || !slices.ContainsFunc(subjects, func(s viewcheck.Subject) bool { return !s.Declared(false).IsView() }) {
		return err
	}
	installed, err := versions.ListInstalled(ctx, in.Pool, in.Schema)
	if err != nil {
		return fmt.Errorf("list the installed projections: %w", err)
	}
	// A release may return although it has added reads of its own. An earlier schema, which cannot tell, has not seen it.
	if started, _ := in.findingStore(in.Pool).HasStarted(ctx); started {
		for _, all := range installed {
			for i := range all {
				all[i].Sources = nil
			}
		}
	}
	var open several
	for _, s := range subjects {
		asked, err := s.Ask(ctx, in.Pool, installed[s.Ref.Name])
		if err != nil {
			return err
		}
		open = append(open, asked...)
	}
	return open.orNil()
}
