package projection

import (
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// explainAccess adds a remedy to the error of a read or wait that lacks a privilege, or a table of the store.
func explainAccess(err error, store string) error {
	switch server, ok := errors.AsType[*pgconn.PgError](err); {
	case ok && server.Code == pgsql.InsufficientPrivilege && server.Routine == "aclcheck_error": // not row-level security
		return fmt.Errorf("%w: give this role the grants of a reader, listed under \"Database roles\" in docs/operations/deployment.md", err)
	case pgsql.IsMissing(err):
		return fmt.Errorf("%w: schema %q holds no current store: set the projection's StoreSchema to the App's Config.Schema, "+
			"or run `daybook migrate`", err, store)
	}
	return err
}
