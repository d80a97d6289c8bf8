package projection

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/readmodel/versions"
)

// declarations holds what a definition says, or leaves open, where no default is right for every program.
type declarations struct {
	lacksLateRule bool
}

// ask returns an error for each declaration that d lacks, given the installed versions of its name.
func (d *definition) ask(_ context.Context, _ pgsql.DB, installed []versions.Installed) (open []error, _ error) {
	installed = slices.DeleteFunc(slices.Clone(installed), func(v versions.Installed) bool {
		return v.Role == versions.Retired && v.Version != d.ref.Version
	})
	if d.lacksLateRule && slices.ContainsFunc(installed, versions.Installed.LacksLateRule) {
		open = append(open, fmt.Errorf("window %s: before release 1.0, it left late events out of its closed windows: write `Late: window.CountLate` "+
			"to count them, which rebuilds it if there were any, or `Late: window.Freeze` to keep its rows, "+
			"which also leaves out late events of imports, from now on and in every rebuild", d))
	}
	return open, nil
}
