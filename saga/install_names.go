package saga

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/safetext"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// checkRename rejects a new saga if an active installed saga may read its start events and is missing from all. After a
// rename, both names would process those events during a rolling deployment or after a rollback.
func checkRename(ctx context.Context, db pgsql.DB, st store.Store, all map[string][]flow.Parts) error {
	installed, err := store.ListInstalled(ctx, db, st.Schema)
	if err != nil {
		return fmt.Errorf("saga: list the installed sagas: %w", err)
	}
	newest := all[st.Saga][len(all[st.Saga])-1]
	starts := func(eventType string) bool { return slices.Contains(newest.StartTypes, eventType) }
	for _, old := range installed {
		if all[old.Name] == nil && !old.Retired && (len(old.Types) == 0 || slices.ContainsFunc(old.Types, starts)) {
			return &DefinitionError{
				Saga: st.Saga, Version: newest.Version(),
				Reason: fmt.Sprintf("it is new while the installed %q is not registered, and a renamed saga would send its commands twice", old.Name),
				Remedy: fmt.Sprintf("keep the name %q, or run `%s` if that saga was removed; "+
					"if it belongs to another application, install the new one with saga.Install", old.Name, safetext.Command("daybook saga retire %s", old.Name)),
			}
		}
	}
	return nil
}
