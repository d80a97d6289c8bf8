package sagatest_test

import (
	"testing"

	"github.com/daybook-go/daybook/saga/sagatest"
)

// An operator cancels the saga while its second step is waiting. Both steps are compensated, in reverse order.
func ExampleFor() {
	_ = func(t *testing.T) { // the body of a test function
		sagatest.For(t, definition).
			Given(asked{}).
			When(given{"hello"}).ThenSends(ask{"hello"}).
			WhenOperator(sagatest.Cancel, "").ThenCompensates("second", "first").
			ThenCompensated()
	}
}
