// Command deploy is one deployment of rebuild/commands or start-long. The benchmark builds it with two versions of Daybook.
package main

import (
	"context"
	"log"

	"github.com/daybook-go/daybook/bench/deployments"
)

func main() {
	if err := deployments.Serve(context.Background()); err != nil {
		log.Fatal(err)
	}
}
