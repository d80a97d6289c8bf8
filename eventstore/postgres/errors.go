package postgres

import (
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/internal/base/sentinel"
)

// ErrStandby means that the server is a standby. A standby cannot see the writers' locks, so readers could not compute
// the safe head and would lose events. Connect to the primary.
var ErrStandby = sentinel.ErrStandby

// ErrPooler means that the connection goes through a pooler that [Config] does not declare. Set
// [Config.TransactionPooler] or [Config.SessionPooler], or connect directly.
var ErrPooler = errors.New("postgres: the connection goes through a pooler: set Config.TransactionPooler, or connect directly")

// ErrNoRange means that no table partition covers the next position, and Append could not add one. Nothing was written.
// Call the SQL function ensure_ranges in the store's schema, and keep an App running, which adds partitions in advance.
//
// In a daybook.Tx, it is enough to retry the transaction. Such transactions can also get
// ErrNoRange after a failover, until the position sequence has been advanced.
var ErrNoRange = sentinel.ErrNoRange

// SchemaError reports that the schema is too old or too new for this release. For an old schema, run `daybook migrate`.
// For a new one, deploy a newer release. Have is 0 if there is no store, which may mean that the database is the wrong
// one.
type SchemaError struct {
	Schema     string
	Have, Want int
}

// Error names both versions and the remedy.
func (e *SchemaError) Error() string {
	if e.Have == 0 {
		return fmt.Sprintf("postgres: no Daybook store in schema %q of this database: run `daybook migrate` or call postgres.Migrate, or check the URL", e.Schema)
	}
	if e.Have > e.Want {
		return fmt.Sprintf("postgres: schema %q is at version %d, newer than the %d of this release: deploy a newer release", e.Schema, e.Have, e.Want)
	}
	return fmt.Sprintf("postgres: schema %q is at version %d, this release needs %d: run `daybook migrate`", e.Schema, e.Have, e.Want)
}
