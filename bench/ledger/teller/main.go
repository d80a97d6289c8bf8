// Command teller runs one side of the groups lone and latest. The benchmark builds it with two versions of Daybook.
package main

import (
	"context"

	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/bench/ledger"
)

func main() {
	child.Main(func() error { return ledger.Serve(context.Background()) })
}
