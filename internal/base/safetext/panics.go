package safetext

import (
	"fmt"
	"runtime"
	"strings"
)

// DescribePanic returns a description of a panic value that is safe to log. It names only the value's type. For a
// runtime error it adds the message, which has only types, indexes and lengths.
func DescribePanic(value any) string {
	if _, ok := value.(runtime.Error); ok {
		return fmt.Sprintf("%T: %v", value, value)
	}
	return fmt.Sprintf("%T", value)
}

// PanicStack returns the functions and lines of the panic that is being recovered, without argument values. Call it
// directly from the deferred function that recovers.
func PanicStack() string {
	var text strings.Builder
	callers := make([]uintptr, 64)
	frames := runtime.CallersFrames(callers[:runtime.Callers(3, callers)]) // skips the frames up to the deferred function
	for more := true; more; {
		var f runtime.Frame
		f, more = frames.Next()
		fmt.Fprintf(&text, "%s\n\t%s:%d\n", f.Function, f.File, f.Line)
	}
	return text.String()
}
