package eventstoretest_test

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/eventstoretest"
	"github.com/daybook-go/daybook/eventstore/memory"
)

// The in-memory store stands in for your own.
func Example() {
	_ = func(t *testing.T) { // the body of a test function
		eventstoretest.Run(t, func(testing.TB) eventstore.Store { return memory.New(memory.Config{}) }, eventstoretest.Features{
			Log: func(s eventstore.Store) eventstoretest.Log { return s.(*memory.Store).Log() },
		})
	}
}
