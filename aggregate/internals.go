package aggregate

import "github.com/daybook-go/daybook/internal/base/inner"

// internals has the functions that the command bus and App need beyond those of applications. They reach it through a
// [Work].
type internals struct{}

type internalsPart = inner.Part[internals]

var aggregates internals
