package admin

import (
	"time"

	"github.com/daybook-go/daybook/internal/base/inner"
)

// internals has what only App and the tools call. Package internal/ops/sagatools reaches it through an [Operator].
type internals struct{}

type internalsPart = inner.Part[internals]

// WhereText describes the delivery state of c as a predicate.
func (internals) WhereText(c CommandInfo, now time.Time) string { return c.whereText(now) }
