package console

import (
	"context"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/pgsql"
	"github.com/daybook-go/daybook/projection/admin"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
)

type nameMatch struct{ Kind, Name, URL string }

// searchNames finds the projections and sagas whose name contains text, ignoring case.
func searchNames(ctx context.Context, r *request, text string) (found []nameMatch, err error) {
	versions, err := admin.New(r.pool, r.schema).List(ctx)
	if err != nil && !pgsql.IsMissing(err) {
		return nil, err
	}
	for _, v := range versions {
		found = append(found, nameMatch{"projection", v.Name, link("projection", "name", v.Name)})
	}
	sagas, err := sagaadmin.Names(ctx, r.pool, sagaadmin.InSchema(r.schema))
	if err != nil && !pgsql.IsMissing(err) {
		return nil, err
	}
	for _, name := range sagas {
		found = append(found, nameMatch{"saga", name, link("sagas", "saga", name)})
	}
	text = strings.ToLower(text)
	return slices.DeleteFunc(slices.Compact(found), func(m nameMatch) bool { return !strings.Contains(strings.ToLower(m.Name), text) }), nil
}
