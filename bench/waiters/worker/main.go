// Command worker runs the sagas of the entry live/await.
package main

import (
	"context"

	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/bench/waiters"
)

func main() { child.Main(func() error { return waiters.Serve(context.Background()) }) }
