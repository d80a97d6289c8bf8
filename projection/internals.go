package projection

import "github.com/daybook-go/daybook/internal/base/inner"

// internals has the functions that install, check and run projections. They share private state with views, so they lie in
// this package. Package internal/projection/projector reaches them through a [Waiter].
type internals struct{}

type internalsPart = inner.Part[internals]
