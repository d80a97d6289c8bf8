// Package erasing makes the API of erasures, for App and the tools.
package erasing

import (
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/base/inner"
)

// New returns the erasures of the store in schema, by default "daybook". It does not connect.
func New(pool *pgxpool.Pool, schema string) *erasure.Erasures {
	e := new(erasure.Erasures)
	inner.Of(e).Init(e, pool, schema)
	return e
}
