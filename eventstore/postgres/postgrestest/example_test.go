package postgrestest_test

import (
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/kittest"
)

// The test gets a database of its own, which is dropped when the test ends.
func Example() {
	kittest.Example(func(t testing.TB) { // the body of a test function
		app := daybook.New(postgrestest.New(t), daybook.Config{})
		t.Cleanup(app.Close)
		if _, err := app.Open(t.Context()); err != nil { // the migrations are already applied
			t.Fatal(err)
		}
	})
	// Output: PASS
}
